"""Broadcasts its argument and prints the number of sockets, with the settings of its environment."""

import sys

from starling_worker import Emitter

with Emitter() as emitter:
    emitter.emit("text", sys.argv[1])
    print(emitter.count().sockets)
