"""The twin of job.mjs."""

import os
import sys

import socketio
from starling_worker import Emitter

url = os.environ.get("REDIS_URL")
emitter = socketio.RedisManager(url, write_only=True) if url else Emitter()

for line in sys.stdin:
    source, n = line.split()
    emitter.emit("event", (source, int(n)), room="lobby")
    print(line, end="", flush=True)
