"""The twin of server.mjs."""

import asyncio
import dataclasses
import os
import threading

import socketio
import uvicorn

sio = socketio.AsyncServer(async_mode="asgi")
handles = []
tasks: list[asyncio.Task[object]] = []


class Steps(socketio.AsyncNamespace):
    async def on_connect(self, sid, _environ, auth=None):
        await self.save_session(sid, auth or {})
        await self.on_do(sid, (auth or {}).get("steps", []))

    async def on_do(self, sid, steps):
        result = None
        for step in steps:
            result = await self.run(sid, step)
        return result

    def begin(self, kind: str, seconds: float, sid: str, steps: list[object]) -> None:
        loop = asyncio.get_running_loop()

        def run(delay: float = 0) -> None:
            tasks.append(loop.create_task(self.on_do(sid, [["sleep", delay * 1000], *steps])))

        if kind == "task":
            run(seconds)
        elif kind == "timer":
            loop.call_later(seconds, run)
        else:
            threading.Timer(seconds, loop.call_soon_threadsafe, [run]).start()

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
            case "direct", value:
                await self.emit("direct", value, to=sid)
            case "others", event, value, to:
                await self.emit(event, value, to=to, skip_sid=sid)
            case "local", event, value, to:
                await self.emit(event, value, to=to, ignore_queue=True)
            case "withAck", event, value, to:
                await self.emit(event, value, to=to, callback=lambda *_: None)
            case ("task" | "timer" | "thread") as kind, ms, steps:
                self.begin(kind, ms / 1000, sid, steps)
            case "large", to, *event:
                await self.emit(*event or ["large"], "x" * 1_200_000, to=to)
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
