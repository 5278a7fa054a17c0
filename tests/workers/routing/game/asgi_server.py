"""The game server of `server.cjs`, with asyncio."""

import asyncio
import os
from urllib.parse import parse_qsl

import socketio
import uvicorn
from starlette.applications import Starlette
from starlette.responses import JSONResponse
from starlette.routing import Route, WebSocketRoute

serializer = "msgpack" if os.environ.get("PACKED") else "default"
sio = socketio.AsyncServer(async_mode="asgi", serializer=serializer, async_handlers=False)
games = {}


def view(game):
    return {"pid": os.getpid(), "moves": games.get(game)}


async def create(request):
    game = (await request.json())["id"]
    games[game] = []
    return JSONResponse({"id": game, "pid": os.getpid()})


async def show(request):
    return JSONResponse(view(request.path_params["id"]))


async def peek(request):
    is_json = "json" in request.headers["content-type"]
    body = await request.json() if is_json else dict(parse_qsl((await request.body()).decode()))
    return JSONResponse(view(body["game"]))


async def watch(socket):
    await socket.accept()
    await socket.send_json(view(socket.path_params["id"]))
    await socket.receive()


class Game(socketio.AsyncNamespace):
    async def on_connect(self, _sid, _environ, auth):
        if auth and "ticket" in auth:
            try:
                os.unlink(auth["ticket"])
            except OSError:
                raise socketio.exceptions.ConnectionRefusedError("used") from None

    async def enter(self, sid, game):
        async with self.session(sid) as session:
            session["game"] = game
        await self.enter_room(sid, f"game:{game}")
        games.setdefault(game, [])

    async def on_state(self, sid):
        session = await self.get_session(sid)
        rooms = sorted(room for room in self.rooms(sid) if room != sid)
        return {**view(session.get("game")), "game": session.get("game"), "user": session.get("user"), "rooms": rooms}

    async def on_watch(self, _sid, _data):
        pass

    async def on_signIn(self, sid, user):
        async with self.session(sid) as session:
            session["user"] = user
        await self.enter_room(sid, f"user:{user}")

    async def on_join(self, sid, data):
        await self.enter(sid, str(data["game"]))
        return await self.on_state(sid)

    async def on_guess(self, sid, pin):
        if pin in games:
            await self.enter(sid, pin)
        return await self.on_state(sid)

    async def on_create(self, sid, pin):
        await self.enter(sid, pin)
        await self.emit("created", {"pin": pin}, to=sid)

    async def on_open(self, sid, pin):
        await self.enter(sid, pin)
        return pin

    async def on_move(self, sid, move):
        game = (await self.get_session(sid))["game"]
        games[game].append(move)
        await self.emit("said", move, to=f"game:{game}")

    async def on_slow(self, _sid):
        await asyncio.sleep(0.3)
        return os.getpid()


for name in ("/", "/other"):
    sio.register_namespace(Game(name))
routes = [
    Route("/games", create, methods=["POST"]),
    Route("/games/{id}", show),
    Route("/pid", lambda _: JSONResponse(os.getpid())),
    Route("/peek", peek, methods=["POST"]),
    WebSocketRoute("/games/{id}", watch),
]
uvicorn.run(socketio.ASGIApp(sio, Starlette(routes=routes)), port=int(os.environ["PORT"]), log_level="warning")
