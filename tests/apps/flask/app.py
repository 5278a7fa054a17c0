"""A Flask-SocketIO chat whose users sign in over HTTP, and whose handlers read Flask's session."""

import json
import os

from flask import Flask, request, session
from flask_socketio import SocketIO, emit, join_room

app = Flask(__name__)
app.config["SECRET_KEY"] = os.environ["SECRET"]
socketio = SocketIO(app)


@app.post("/login")
def login() -> tuple[str, int]:
    session["user"] = request.form["name"]
    return "", 204


@socketio.event
def connect() -> bool:
    return "user" in session


@socketio.event
def join(room: str) -> str:
    join_room(room)
    session["room"] = room
    return session["user"]


@socketio.event
def message(data: dict[str, str]) -> None:
    if session.get("room") == data["room"]:
        emit("message", {"user": session["user"], "text": data["text"]}, to=data["room"])


if "WORKER_OPTIONS" in os.environ:
    from starling_worker import use_starling

    starling = use_starling(socketio, **json.loads(os.environ["WORKER_OPTIONS"]))
