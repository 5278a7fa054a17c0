"""The twin of sessions.mjs."""

import asyncio

import socketio
import uvicorn

TICK = "x" * 70_000
sio = socketio.AsyncServer(async_mode="asgi")


async def tick(sid: str) -> None:
    while sio.rooms(sid):
        await sio.emit("tick", TICK, to=sid)
        await asyncio.sleep(0.2)


@sio.event
async def do(_sender: str, name: str, args: list[str]) -> object:
    match name, *args:
        case "keep", sid, cart:
            await sio.enter_room(sid, "private")
            await sio.save_session(sid, {"cart": cart})
        case "show", sid:
            return ["private" in sio.rooms(sid), (await sio.get_session(sid)).get("cart")]
        case "leave", sid:
            await sio.leave_room(sid, "private")
        case "send", sid, text:
            await sio.emit("text", text, to=sid)
        case "broadcast", text:
            await sio.emit("text", text, to="private")
        case "stream", sid:
            await sio.emit("tick", TICK, to=sid)
            sio.start_background_task(tick, sid)
        case ("rest",):
            for _ in range(15):
                await asyncio.sleep(0.1)
    return None


uvicorn.run(socketio.ASGIApp(sio), host="0.0.0.0", port=8080, lifespan="off", log_level="warning")
