"""The twin of server.mjs."""

import asyncio
import dataclasses
import os

import socketio
import uvicorn

sio = socketio.AsyncServer(async_mode="asgi")
handles = []


class Steps(socketio.AsyncNamespace):
    async def on_connect(self, sid, _environ, auth=None):
        await self.save_session(sid, auth or {})
        await self.on_do(sid, (auth or {}).get("steps", []))

    async def on_do(self, sid, steps):
        result = None
        for step in steps:
            result = await self.run(sid, step)
        return result

    async def run(self, sid, step):
        match step:
            case "join", room:
                await self.enter_room(sid, room)
            case "leave", room:
                await self.leave_room(sid, room)
            case "closeRoom", room:
                await self.close_room(room)
            case "emit", event, value, to, skipped:
                await self.emit(event, value, to=to, skip_sid=skipped)
            case "large", to:
                await self.emit("large", "x" * 1_200_000, to=to)
            case "sleep", ms:
                await asyncio.sleep(ms / 1000)
            case ("disconnect",):
                await self.disconnect(sid)
            case ("auth",):
                return await self.get_session(sid)
            case "joinHistory", room, last:
                return dataclasses.asdict(await handles[0].join(sid, room, last=last))
            case "read", room, last:
                return {"trimmed": (await handles[0].history(room, last=last)).trimmed}
        return None


async def link():
    if os.environ.get("USES_HISTORY"):
        from starling_worker import use_starling

        handles.append(await use_starling(sio))


for namespace in ("/", "/other"):
    sio.register_namespace(Steps(namespace))
uvicorn.run(socketio.ASGIApp(sio, on_startup=link), host="0.0.0.0", port=int(os.environ["PORT"]), log_level="warning")
