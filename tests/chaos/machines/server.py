"""The twin of server.mjs. It has no line for Starling under `starling start`."""

import asyncio
import os
import time
from typing import Any

import socketio
import uvicorn

HOSTNAME, SETUP = os.environ["HOSTNAME"], os.environ["SETUP"]
REMINDER_SECONDS = 1

sio = socketio.AsyncServer(async_mode="asgi")


@sio.event
async def connect(sid: str, environ: dict[str, Any], auth: dict[str, Any]) -> None:
    for room in auth["rooms"]:
        await sio.enter_room(sid, room)
    await sio.emit("welcome", HOSTNAME, to=sid)


@sio.event
async def request(sid: str, room: str, kind: str, number: int) -> None:
    await sio.emit("event", (kind, number), to=room)


async def remind() -> None:
    while True:
        await asyncio.sleep(REMINDER_SECONDS)
        await sio.emit("reminder", to=f"home:{HOSTNAME}")


async def start() -> None:
    if SETUP == "separate":
        from starling_worker import use_starling

        await use_starling(sio)
    sio.start_background_task(remind)


async def work() -> None:
    await start()
    await asyncio.Future()


print(f"application {os.getpid()} started at {time.time() * 1000:.0f}", flush=True)
if SETUP == "separate":
    asyncio.run(work())
else:
    uvicorn.run(socketio.ASGIApp(sio, on_startup=start), host="0.0.0.0", port=int(os.environ["PORT"]), log_level="warning")
