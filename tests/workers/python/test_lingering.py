"""After `starling reload --linger`, an old process finishes its open games and gets no others."""

import asyncio
import json
from pathlib import Path

import pytest
from harness import TIMEOUT, Clients, until
from instances import instance

APPLICATION = """
import collections, os, socketio, urllib.parse

sio = socketio.{server}
moves, games = collections.Counter(), {{}}

@sio.event
def connect(sid, environ):
    games[sid] = urllib.parse.parse_qs(environ["QUERY_STRING"])["game"][0]

@sio.event
def move(sid):
    moves[games[sid]] += 1
    return [os.getpid(), moves[games[sid]]]

app = socketio.{app}(sio)
"""
SERVERS = {
    "uvicorn": ("AsyncServer(async_mode='asgi')", "ASGIApp", "uvicorn game:app --port $PORT"),
    "gunicorn": ("Server(async_mode='threading')", "WSGIApp", "gunicorn --threads 8 -b 127.0.0.1:$PORT game:app"),
}


@pytest.mark.parametrize("name", SERVERS)
async def test_open_games_stay_with_the_old_process(clients: Clients, tmp_path: Path, name: str) -> None:
    server, app, command = SERVERS[name]
    (tmp_path / "game.py").write_text(APPLICATION.format(server=server, app=app))
    command = f"cp ../game.py . && exec python -m {command}"
    with instance(tmp_path, command, STARLING_WORKERS__ROUTE_BY="query:game") as site:

        async def play(prefix):
            players = [await clients.connect(f"{site.url}?game={prefix}{number}") for number in range(4)]
            return players, {tuple(await player.call("move", timeout=TIMEOUT)) for player in players}

        async def has_load(*load):
            workers = json.loads(await site.command("status", "--json"))["workers"]["workers"]
            return [(it["lingering"]["clients"], it["lingering"]["keys"]) for it in workers if "lingering" in it] == [
                load
            ]

        await site.links()
        first, ((old, _),) = await play("open")
        assert "lingering with 4 client(s) and 4 key(s)" in await site.command("reload", "--linger", "1h")
        assert all(player.connected for player in first)

        await asyncio.gather(*(player.disconnect() for player in first))
        await until(lambda: has_load(0, 0))
        returned, replies = await play("open")
        assert replies == {(old, 2)}
        _, ((new, _),) = await play("new")
        assert new != old

        if name == "uvicorn":
            await asyncio.gather(*(player.disconnect() for player in returned))
        else:
            await site.command("reload", "--finish")
        await until(lambda: not Path(f"/proc/{old}").exists())
        assert (await play("open"))[1] == {(new, 1)}
