"""The twin of server.mjs: an ordinary python-socketio application with no line for Starling."""

import asyncio
import os
import socket
import sys
import time
from collections.abc import Awaitable, Callable
from types import FrameType
from typing import Any

import socketio
import uvicorn

VERSION = os.environ.get("VERSION", "1")
REDIS_URL = os.environ.get("REDIS_URL")
ON_SIGTERM = os.environ.get("ON_SIGTERM")
# Long enough for requests to be open whenever a process stops.
PAGE_SECONDS = 0.1
# Long enough for events to arrive while a process saves its state synchronously.
SAVE_SECONDS = 0.3

manager = socketio.AsyncRedisManager(REDIS_URL) if REDIS_URL else None
sio = socketio.AsyncServer(async_mode="asgi", client_manager=manager)


@sio.event
async def connect(sid: str, environ: dict[str, Any], auth: dict[str, Any]) -> None:
    for room in auth["rooms"]:
        await sio.enter_room(sid, room)
    await sio.emit("welcome", socket.gethostname(), to=sid, ignore_queue=True)


@sio.event
async def request(sid: str, room: str | None, kind: str, number: int) -> None:
    await sio.emit("event", (kind, number), to=room or sid)


@sio.event
async def padded(sid: str, room: str, kind: str, number: int, size: int) -> None:
    await sio.emit("event", (kind, number, "x" * size), to=room)


async def pages(scope: dict[str, Any], receive: object, send: Callable[[dict[str, Any]], Awaitable[None]]) -> None:
    if scope["method"] == "POST":
        _, room, number = scope["path"].split("/")
        await sio.emit("event", ("page", int(number)), to=room)
    await asyncio.sleep(PAGE_SECONDS)
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": VERSION.encode()})


class ServerWithHandler(uvicorn.Server):
    def handle_exit(self, sig: int, frame: FrameType | None) -> None:
        os.write(1, f"stopping with {len(sio.eio.sockets)} sockets\n".encode())
        if ON_SIGTERM == "exit":
            time.sleep(SAVE_SECONDS)
            sys.exit()
        super().handle_exit(sig, frame)


print(f"application started at {time.time() * 1000:.0f}", flush=True)
config = uvicorn.Config(socketio.ASGIApp(sio, pages), host="0.0.0.0", port=8080, lifespan="off", log_level="warning")
(ServerWithHandler if ON_SIGTERM else uvicorn.Server)(config).run()
