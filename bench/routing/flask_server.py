"""The part of tests/instances/server.py that the benchmark of routing needs, for Flask-SocketIO with threads."""

import os
from typing import Any

from flask import Flask
from flask_socketio import SocketIO, join_room

app = Flask(__name__)
sio = SocketIO(app, async_mode="threading", message_queue=os.environ.get("REDIS_URL"))


def connect(auth: dict[str, Any]) -> None:
    for room in auth["rooms"]:
        join_room(room)


def padded(room: str, kind: str, number: int, size: int) -> None:
    sio.emit("event", (kind, number, "x" * size), to=room)


sio.on_event("connect", connect)
sio.on_event("padded", padded)
sio.run(app, host="0.0.0.0", port=8080, allow_unsafe_werkzeug=True)
