"""The twin of job.mjs."""

import json
import sys

from starling_worker import Emitter

emitter = Emitter()
emitter.emit("started", to="nobody")
print("started", flush=True)

for line in sys.stdin:
    room, event = json.loads(line)
    emitter.emit("event", event, to=room)
