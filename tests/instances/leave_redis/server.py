"""The twin of server.mjs, with python-socketio's Redis manager."""

import asyncio
import os
from collections.abc import Awaitable, Callable
from typing import Any

import socketio
import uvicorn

# Long enough for requests to be open whenever a process stops.
PAGE_SECONDS = 0.1

url = os.environ.get("REDIS_URL")
sio = socketio.AsyncServer(async_mode="asgi", client_manager=socketio.AsyncRedisManager(url) if url else None)


@sio.event
async def connect(sid: str, environ: dict[str, Any], auth: object) -> None:
    await sio.enter_room(sid, "lobby")


@sio.event
async def say(sid: str, source: str, n: int) -> None:
    await sio.emit("event", (source, n), to="lobby")


async def pages(scope: dict[str, Any], receive: object, send: Callable[[dict[str, Any]], Awaitable[None]]) -> None:
    if scope["method"] == "POST":
        await sio.emit("event", (scope["path"][1:], 0), to="lobby")
    await asyncio.sleep(PAGE_SECONDS)
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": b"page"})


uvicorn.run(socketio.ASGIApp(sio, pages), host="0.0.0.0", port=8080, lifespan="off", log_level="warning")
