"""The job of main.mjs. With `REDIS_URL` it emits as a stock job does.

Each line of its input is `single` or `batch`, a room and a count. It prints the mean time of an emit in microseconds.
"""

import contextlib
import os
import sys
import time

import socketio
from starling_worker import Emitter

url = os.environ.get("REDIS_URL")
emitter = socketio.RedisManager(url, write_only=True) if url else Emitter()

for line in sys.stdin:
    kind, room, count = line.split()
    start = time.perf_counter()
    with emitter.batch() if kind == "batch" and not url else contextlib.nullcontext(emitter) as sender:
        for number in range(int(count)):
            sender.emit("report", {"number": number, "text": "x" * 100}, to=room)
    print((time.perf_counter() - start) * 1e6 / int(count), flush=True)
