"""The Python worker of the chaos trial. `application.mjs` describes the journal and the commands."""

import asyncio
import inspect
import itertools
import json
import os
import signal
import sys
import time

import socketio
from starling_worker import StarlingError, use_starling

SETTINGS = json.loads(sys.argv[1])
NAME = SETTINGS["name"]
JOURNAL = os.open(SETTINGS["journal"], os.O_WRONLY | os.O_APPEND | os.O_CREAT)

sio = socketio.AsyncServer()
counter = itertools.count(1)
sockets = {}
linked, quiet, closing = asyncio.Event(), asyncio.Event(), asyncio.Event()
starling = None


def write(kind, **fields):
    entry = {"type": kind, "source": NAME, "at": time.monotonic() * 1000, **fields}
    os.write(JOURNAL, f"{json.dumps(entry)}\n".encode())


@sio.event
async def connect(sid, environ, auth):
    resumed = bool(environ.get("starling.resumed"))
    session = await sio.get_session(sid)
    write("connection", client=auth["client"], id=sid, recovered=resumed, last=session.get("last"))
    sockets[sid] = auth
    if auth["group"] is None:
        return
    if not resumed:
        await sio.enter_room(sid, f"room:{auth['group']}")
    await linked.wait()
    try:
        await starling.join(sid, f"chat:{auth['group']}", last=5)
    except StarlingError as error:
        print(f"{auth['client']} joins without history: {error}", file=sys.stderr)
        if sid not in sockets:
            return
        await sio.enter_room(sid, f"chat:{auth['group']}")
    await sio.emit("joined", to=sid)


@sio.event
async def disconnect(sid, _reason):
    sockets.pop(sid, None)


@sio.event
async def request(sid, n, client):
    write("handled", client=client, id=sid, n=n)
    await sio.save_session(sid, {"last": n})
    await asyncio.sleep(0 if n % 2 else 0.1)
    return n


async def emit(to):
    n = next(counter)
    write("emit", to=to, n=n)
    await sio.emit("event", (NAME, n), to=to)


async def request_ack(sid):
    expected = f"{NAME}#{next(counter)}"
    await sio.emit("echo", expected, to=sid, callback=lambda value: write("ack", expected=expected, value=value))


async def read_history(room):
    n = next(counter)
    write("call", method="history", n=n)
    try:
        await starling.history(room, last=1)
        write("returned", n=n)
    except StarlingError as error:
        write("returned", n=n, error=str(error))


async def send_traffic(tasks):
    for tick in itertools.count(1):
        await asyncio.sleep(0.1)
        # A closing worker ends its links when its last socket has left.
        if quiet.is_set() or (closing.is_set() and not sockets):
            return
        cycle, group = divmod(tick, SETTINGS["groups"])
        await emit(f"room:{group}")
        await emit(f"chat:{group}")
        for sid in list(sockets):
            if sid in sockets and sockets[sid]["group"] == group:
                await emit(sid)
                if cycle % 3 == 0:
                    await request_ack(sid)
        if tick % 5 == 0 and not closing.is_set():
            tasks.create_task(read_history(f"chat:{group}"))


def read_command():
    line = sys.stdin.readline()
    if not line:
        os._exit(1)
    if json.loads(line)["command"] == "quiet":
        quiet.set()
    print("done", flush=True)


async def main():
    global starling
    # The package from which an upgrade starts has no `resume`.
    options = {"resume": True} if "resume" in inspect.signature(use_starling).parameters else {}
    starling = await use_starling(sio, url=SETTINGS["url"], name=NAME, **options)
    linked.set()
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGTERM, closing.set)
    loop.add_reader(sys.stdin, read_command)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(send_traffic(tasks))
        await closing.wait()
        await starling.close(window=SETTINGS["closeWindow"] / 1000)
        quiet.set()


asyncio.run(main())
