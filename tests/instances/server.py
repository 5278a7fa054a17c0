"""The twin of server.mjs: an ordinary python-socketio application with no line for Starling."""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable
from typing import Any

import socketio
import uvicorn

VERSION = os.environ.get("VERSION", "1")
ROOMS = ["lobby", "chat:lobby"]
# Long enough for requests to be open whenever a process stops.
PAGE_SECONDS = 0.1

sio = socketio.AsyncServer(async_mode="asgi")


@sio.event
async def connect(sid: str, environ: dict[str, Any], auth: object) -> None:
    for room in ROOMS:
        await sio.enter_room(sid, room)


@sio.event
async def request(sid: str, n: int, client: str) -> int:
    await sio.emit("event", (client, n), to=sid)
    return n


async def pages(scope: dict[str, Any], receive: object, send: Callable[[dict[str, Any]], Awaitable[None]]) -> None:
    if scope["method"] == "POST":
        n = int(scope["path"][1:])
        await sio.emit("event", ("page", n), to=ROOMS[n % len(ROOMS)])
    await asyncio.sleep(PAGE_SECONDS)
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": VERSION.encode()})


print(f"application started at {time.time() * 1000:.0f}", flush=True)
uvicorn.run(socketio.ASGIApp(sio, pages), host="0.0.0.0", port=8080, lifespan="off", log_level="warning")
