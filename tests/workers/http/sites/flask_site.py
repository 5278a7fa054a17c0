"""A Flask application with sessions and a page: `flask_site.py PORT ADMIN_URL`."""

import sys

import flask
import flask_socketio
from starling_worker import use_starling

app = flask.Flask(__name__)
app.secret_key = "for tests"
sio = flask_socketio.SocketIO(app, async_mode="threading")


@app.get("/")
def index():
    return flask.send_file("index.html")


@app.post("/login")
def login():
    flask.session["user"] = flask.request.form["user"]
    sio.emit("greeting", f"{flask.session['user']} has signed in")
    return flask.redirect(flask.url_for("index", _external=True))


@sio.event
def connect():
    if "user" not in flask.session:
        raise flask_socketio.ConnectionRefusedError("sign in first")
    flask_socketio.emit("greeting", f"Hello, {flask.session['user']}")


@sio.event
def whoami():
    return flask.session["user"]


use_starling(sio, url=sys.argv[2])
sio.run(app, port=int(sys.argv[1]), allow_unsafe_werkzeug=True)
