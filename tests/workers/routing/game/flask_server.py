"""The game server of `server.cjs`, with Flask and threads."""

import os
import time

from flask import Flask, request, session
from flask_socketio import ConnectionRefusedError as Refusal
from flask_socketio import Namespace, SocketIO, emit, join_room, rooms

app = Flask(__name__)
app.secret_key = "for tests"
io = SocketIO(app, async_mode="threading", async_handlers=False)
games = {}


def view(game):
    return {"pid": os.getpid(), "moves": games.get(game)}


@app.post("/games")
def create():
    games[request.json["id"]] = []
    return {"id": request.json["id"], "pid": os.getpid()}


@app.get("/games/<game>")
def show(game):
    return view(game)


@app.post("/peek")
def peek():
    return view((request.json if request.is_json else request.form)["game"])


def enter(game):
    session["game"] = game
    join_room(f"game:{game}")
    games.setdefault(game, [])


class Game(Namespace):
    def on_connect(self, auth):
        if auth and "ticket" in auth:
            try:
                os.unlink(auth["ticket"])
            except OSError:
                raise Refusal("used") from None

    def on_state(self):
        joined = sorted(room for room in rooms() if room != request.sid)
        return {**view(session.get("game")), "game": session.get("game"), "user": session.get("user"), "rooms": joined}

    def on_watch(self, _data):
        pass

    def on_signIn(self, user):
        session["user"] = user
        join_room(f"user:{user}")

    def on_join(self, data):
        enter(str(data["game"]))
        return self.on_state()

    def on_guess(self, pin):
        if pin in games:
            enter(pin)
        return self.on_state()

    def on_create(self, pin):
        enter(pin)
        emit("created", {"pin": pin})

    def on_open(self, pin):
        enter(pin)
        return pin

    def on_move(self, move):
        games[session["game"]].append(move)
        emit("said", move, to=f"game:{session['game']}")

    def on_slow(self):
        time.sleep(0.3)
        return os.getpid()


for name in ("/", "/other"):
    io.on_namespace(Game(name))
io.run(app, port=int(os.environ["PORT"]), allow_unsafe_werkzeug=True)
