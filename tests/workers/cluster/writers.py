"""The Python version of writers.mjs."""

import socketio
import uvicorn

sio = socketio.AsyncServer(async_mode="asgi")


@sio.event
async def say(sid: str, text: str) -> None:
    count = (await sio.get_session(sid)).get("count", 0) + 1
    await sio.emit("sent", (count, text), to=sid)
    await sio.save_session(sid, {"count": count})


uvicorn.run(socketio.ASGIApp(sio), host="0.0.0.0", port=8080, lifespan="off", log_level="warning")
