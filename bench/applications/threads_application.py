"""A Flask-SocketIO application with one page and one request, for Gunicorn's threaded worker."""

from flask import Flask
from flask_socketio import SocketIO

app = Flask(__name__)
# The default would choose eventlet or gevent, which the same environment holds for other benchmarks.
socketio = SocketIO(app, async_mode="threading")


@app.get("/")
def page() -> str:
    return "page"


@socketio.event
def echo(number: int) -> int:
    return number
