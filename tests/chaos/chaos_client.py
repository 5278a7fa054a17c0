"""A member of rooms by python-socketio, for `cargo xtask localset trial`: the twin of `chaos_client.mjs`.

It is told the same in its only argument and writes the same lines; it comes back by itself, to the first node that it was told,
and ends when its standard input does. Whoever started it judges what it saw.
"""

import asyncio
import contextlib
import json
import os
import sys
import threading
import time

import socketio
from socketio.exceptions import SocketIOError

RETRY_SECONDS = 0.15
ANSWER_SECONDS = 8

setup = json.loads(sys.argv[1])
rooms, prefix = setup["rooms"], setup["prefix"]
node, url = setup["nodes"][0]

# Not the one with threads: each message would be handled by another, and their order be anybody's.
client = socketio.AsyncClient()
cursors = {}
missing = set(rooms)


def write(value):
    print(json.dumps(value), flush=True)


def say(op, **what):
    # CLOCK_MONOTONIC, as the other clients read it.
    write({"t": time.monotonic_ns(), "who": setup["name"], "op": op, **what})


def count():
    write({"open": len(missing)})


@client.event
async def connect():
    say("connected", node=node)
    for room in rooms:
        client.start_background_task(join, room, cursors.get(room))


@client.event
async def disconnect(reason):
    missing.update(rooms)
    count()
    say("disconnected", why=str(reason))


@client.on("m")
async def on_message(mid, room, _checksum):
    say("received", room=room, mid=mid)


@client.on("room:gap")
async def on_gap(gap):
    room = gap["room"]
    say("gap", room=room, at={"epoch": gap["epoch"], "offset": gap["offset"]})
    missing.add(room)
    count()
    client.start_background_task(join, room, None)


async def join(room, since):
    """Joins, from a position on if there is one, until it is answered or the connection is over."""
    question = {"room": room}
    if since:
        question["history"] = {"since": since["offset"], "epoch": since["epoch"]}
    connection = client.sid
    while client.sid == connection:
        answered = asyncio.Event()

        def take(answer):
            # At once: the next packet may be a message of the room.
            if answer["ok"]:
                joined(room, since, answer)
            answered.set()

        with contextlib.suppress(TimeoutError, SocketIOError):
            await client.emit("room:join", question, callback=take)
            await asyncio.wait_for(answered.wait(), ANSWER_SECONDS)
        if room not in missing:
            return
        await asyncio.sleep(RETRY_SECONDS)


def joined(room, since, answer):
    ours = [item for item in answer.get("history", []) if str(item["args"][0]).startswith(prefix)]
    items = [{"epoch": item["epoch"], "offset": item["offset"], "mid": item["args"][0]} for item in ours]
    cursors[room] = {"epoch": answer["epoch"], "offset": answer["offset"]}
    missing.discard(room)
    say("joined", room=room, at=cursors[room], since=since, recovered=answer.get("recovered"), items=items)
    count()


def end_with_input():
    sys.stdin.read()
    os._exit(0)


async def main():
    count()
    while not client.connected:
        with contextlib.suppress(SocketIOError):
            await client.connect(url)
    await client.wait()


threading.Thread(target=end_with_input, daemon=True).start()
asyncio.run(main())
