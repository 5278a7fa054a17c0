"""The Python twin of application.mjs, with the calls that python-socketio has."""

import os
import time
from collections.abc import Awaitable, Callable

import socketio
import uvicorn

url = os.environ.get("REDIS_URL")
sio = socketio.AsyncServer(async_mode="asgi", client_manager=socketio.AsyncRedisManager(url) if url else None)


async def micros_of_each(count: int, call: Callable[[int], Awaitable[object]]) -> float:
    start = time.perf_counter()
    for number in range(count):
        await call(number)
    return (time.perf_counter() - start) * 1e6 / count


async def connect(sid: str, _environ: object, auth: dict[str, list[str]]) -> None:
    for room in auth["rooms"]:
        await sio.enter_room(sid, room)


async def join(sid: str, count: int) -> float:
    micros = await micros_of_each(count, lambda number: sio.enter_room(sid, f"room:{number}"))
    await micros_of_each(count, lambda number: sio.leave_room(sid, f"room:{number}"))
    return micros


async def ask(_sid: str, count: int, to: str, payload: object) -> float:
    return await micros_of_each(count, lambda _: sio.call("ask", payload, to=to))


async def burst(_sid: str, count: int, room: str, payload: object) -> None:
    await micros_of_each(count, lambda _: sio.emit("item", payload, to=room))
    await sio.emit("done", to=room)


for handler in connect, join, ask, burst:
    sio.on(handler.__name__, handler)
uvicorn.run(socketio.ASGIApp(sio), host="0.0.0.0", port=int(os.environ["PORT"]), log_level="warning")
