"""The twin of emitter.mjs."""

import json
import os
import sys

import socketio
from starling_worker import Emitter

url = os.environ.get("REDIS_URL")
emitter = socketio.RedisManager(url, write_only=True) if url else Emitter()

for line in sys.stdin:
    room, args = json.loads(line)
    emitter.emit("event", tuple(args), room=room)
    print(f"sent {args[1]}", flush=True)
