"""An ASGI service whose Socket.IO server is not mounted directly: `python -m wrapped VARIANT`."""

import os
import sys

import socketio
import uvicorn

sio = socketio.AsyncServer(async_mode="asgi")
sio.on("pid", lambda _sid: os.getpid())
sio.on("disconnect", lambda sid: print(sid, "has left"))
sio.on("members", lambda _sid: len(list(sio.manager.get_participants("/", None))))


class Proxy:
    def __init__(self, server):
        self.server = server

    def __getattr__(self, name):
        return getattr(self.server, name)


class Gateway(Proxy):
    async def __call__(self, scope, receive, send):
        await self.forward(scope, receive, send)

    async def forward(self, scope, receive, send):
        await self.server.handle_request(scope, receive, send)


async def hidden(scope, receive, send):
    await globals()["mounted"](scope, receive, send)


mounted = socketio.ASGIApp(sio)
apps = {"plain": mounted, "proxy": socketio.ASGIApp(Proxy(sio)), "gateway": Gateway(sio), "hidden": hidden}
uvicorn.run(apps[sys.argv[1]], port=int(os.environ["PORT"]), lifespan="off", interface="asgi3")
