"""The Python version of server.mjs, on Uvicorn or, with SERVER=gevent, on Flask-SocketIO."""

import os

if os.environ.get("SERVER") == "gevent":
    from gevent import monkey

    monkey.patch_all()

import asyncio
import ctypes
import itertools
import socket
import time
from collections.abc import Awaitable, Callable
from typing import Any

import socketio

REDIS_URL = os.environ.get("REDIS_URL")
PING_TIMEOUT = int(os.environ.get("PING_TIMEOUT_MS", "20000")) // 1000
NEWS_SECONDS = 1
NAME = socket.gethostname()
# Unlike `time.sleep`, this also blocks under gevent.
usleep = ctypes.PyDLL(None).usleep
excess = 0.0


def block(ms: int) -> None:
    """Blocks the process. If a busy machine wakes it late, the next block is shorter by that much."""
    global excess
    end = time.monotonic() + ms / 1000 - excess
    usleep(max(0, round(ms * 1000 - excess * 1e6)))
    excess = time.monotonic() - end


def serve_asgi() -> None:
    import uvicorn

    manager = socketio.AsyncRedisManager(REDIS_URL) if REDIS_URL else None
    sio = socketio.AsyncServer(async_mode="asgi", client_manager=manager, ping_timeout=PING_TIMEOUT)

    @sio.event
    async def connect(sid: str, *_: object) -> None:
        await sio.emit("replica", NAME, to=sid, ignore_queue=True)

    @sio.event
    async def work(_sid: str, ms: int, _padding: str) -> None:
        block(ms)

    async def send_news() -> None:
        for number in itertools.count(1):
            await asyncio.sleep(NEWS_SECONDS)
            await sio.emit("news", (NAME, number))

    async def farewell() -> None:
        if os.environ.get("FAREWELL"):
            await sio.emit("farewell")
            for sid, _ in [*sio.manager.get_participants("/", None)]:
                await sio.disconnect(sid)

    async def page(_scope: object, _receive: object, send: Callable[[dict[str, Any]], Awaitable[None]]) -> None:
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": b"page"})

    app = socketio.ASGIApp(sio, page, on_startup=lambda: sio.start_background_task(send_news), on_shutdown=farewell)
    uvicorn.run(app, host="0.0.0.0", port=8080, log_level="warning")


def serve_gevent() -> None:
    import flask
    import flask_socketio

    app = flask.Flask(__name__)
    app.add_url_rule("/", "page", lambda: "page")
    sio = flask_socketio.SocketIO(app, async_mode="gevent", ping_timeout=PING_TIMEOUT)
    sio.on_event("connect", lambda: flask_socketio.emit("replica", NAME))
    sio.on_event("work", lambda ms, _padding: block(ms))
    sio.run(app, "0.0.0.0", 8080)


(serve_gevent if os.environ.get("SERVER") == "gevent" else serve_asgi)()
