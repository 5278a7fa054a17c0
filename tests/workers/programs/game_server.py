"""The twin of game_server.mjs."""

import json
import os
import signal
import uuid
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any

import socketio
import uvicorn

Json = dict[str, Any]

PROCESS = str(uuid.uuid4())


@dataclass
class Game:
    title: str
    players: list[str] = field(default_factory=list)
    log: list[str] = field(default_factory=list)


games: dict[str, Game] = {}
# Concurrent handlers of one client would have no fixed order on the stock server.
sio = socketio.AsyncServer(async_mode="asgi", async_handlers=False)


async def pages(scope: Json, _receive: object, send: Callable[[Json], Awaitable[None]]) -> None:
    game = games.get(scope["path"].removeprefix("/games/"))
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": json.dumps(game.log if game else None).encode()})


async def leave_game(sid: str) -> None:
    session = await sio.get_session(sid)
    game = games.get(session.get("game"))
    if game is None:
        return
    key = session.pop("game")
    game.players.remove(session["user"])
    await sio.leave_room(sid, key)
    await sio.emit("left", (game.title, session["user"]), to=key)


async def enter_game(sid: str, key: str) -> None:
    session = await sio.get_session(sid)
    session["game"] = key
    games[key].players.append(session["user"])
    await sio.enter_room(sid, key)
    await sio.emit("joined", (games[key].title, session["user"]), to=key)


@sio.event
async def connect(sid: str, _environ: Json, auth: Json) -> None:
    await sio.save_session(sid, {"user": auth["user"]})


@sio.event
async def rename(sid: str, nick: str) -> Json:
    async with sio.session(sid) as session:
        session["nick"] = nick
    return {}


@sio.event
async def create(sid: str, request: Json) -> Json:
    pin = str(uuid.uuid4())
    created = {"title": request["title"], "pin": pin}
    games[pin] = Game(request["title"])
    if request["by"] == "emit":
        await sio.emit("created", created, to=sid)
    await leave_game(sid)
    await enter_game(sid, pin)
    if request["by"] == "broadcast":
        await sio.emit("created", created, to=pin)
    return {**created, "pin": pin if request["by"] == "ack" else None, "process": PROCESS}


@sio.event
async def join(sid: str, request: Json) -> Json:
    key = request["game"]
    await leave_game(sid)
    if key.startswith("table"):
        games.setdefault(key, Game(key))
    if key not in games:
        return {}
    await enter_game(sid, key)
    return {"title": games[key].title, "log": games[key].log, "process": PROCESS}


@sio.event
async def play(sid: str, card: int) -> Json:
    session = await sio.get_session(sid)
    game = games.get(session.get("game"))
    if game is None:
        return {}
    game.log.append(f"{session.get('nick', session['user'])} {card}")
    await sio.emit("played", (game.title, game.log[-1]), to=session["game"])
    return {"turn": len(game.log)}


@sio.event
async def leave(sid: str, _: object) -> Json:
    await leave_game(sid)
    return {}


@sio.event
async def disconnect(sid: str, _reason: str) -> None:
    await leave_game(sid)


@sio.event
async def state(sid: str, _: object) -> Json:
    session = await sio.get_session(sid)
    reply = {"nick": session.get("nick"), "rooms": len(sio.rooms(sid)) - 1, "process": PROCESS}
    game = games.get(session.get("game"))
    return reply if game is None else {**reply, "title": game.title, "players": sorted(game.players), "log": game.log}


@sio.event
async def crash(_sid: str) -> None:
    os.kill(os.getpid(), signal.SIGKILL)


@sio.event
async def forget(_sid: str, titles: list[str]) -> Json:
    for key in [key for key, game in games.items() if game.title in titles]:
        del games[key]
    return {}


app = socketio.ASGIApp(sio, pages)
uvicorn.run(app, host="0.0.0.0", port=int(os.environ["PORT"]), lifespan="off", log_level="warning")
