"""Starts a job for a user, and puts the user's tabs into the room to which the job reports."""

import os
import uuid

from flask import Flask, Response, abort, session
from flask_socketio import SocketIO, join_room
from jobs import export

app = Flask(__name__, static_folder="public", static_url_path="")
app.config.update(SECRET_KEY=os.environ["SECRET_KEY"], SESSION_COOKIE_SAMESITE="Lax")
socketio = SocketIO(app, async_mode="threading")


@app.get("/")
def index() -> Response:
    # Each browser is a user. Put your sign-in here.
    session.setdefault("user", uuid.uuid4().hex)
    return app.send_static_file("index.html")


@app.post("/exports")
def start_export() -> tuple[str, int]:
    if "user" not in session:
        abort(401)
    export.delay(f"user:{session['user']}")
    return "", 202


@socketio.event
def connect() -> bool:
    if "user" not in session:
        return False
    join_room(f"user:{session['user']}")
    return True
