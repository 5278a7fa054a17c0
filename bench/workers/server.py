"""`server.mjs` in Python: a python-socketio server with `--redis`, or a worker with `--starling` and `recover`."""

import argparse
import asyncio
import inspect
import sys

import socketio
from aiohttp import web

parser = argparse.ArgumentParser()
for option in ("--listen", "--redis", "--starling"):
    parser.add_argument(option)
arguments = parser.parse_args()
manager = socketio.AsyncRedisManager(arguments.redis) if arguments.redis else None
sio = socketio.AsyncServer(async_mode="aiohttp", client_manager=manager)


@sio.event
async def join(sid: str, room: str) -> None:
    await sio.enter_room(sid, room)


@sio.event
async def publish(_sid: str, room: str, payload: str) -> None:
    await sio.emit("m", payload, to=room)


async def link(url: str) -> None:
    # Imported here, so that the stock server does not load the package.
    from starling_worker import use_starling

    if "recover" in inspect.signature(use_starling).parameters:
        await use_starling(sio, url=url, recover=True)
    else:
        print("this package lacks `recover`, and runs without recovery", file=sys.stderr)
        await use_starling(sio, url=url)


async def main() -> None:
    application = web.Application()
    sio.attach(application)
    if arguments.starling:
        await link(arguments.starling)
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    host, port = arguments.listen.split(":")
    await web.TCPSite(runner, host, int(port), backlog=4096).start()
    await asyncio.Future()


asyncio.run(main())
