"""An application that runs in each asynchronous mode of python-socketio, as `MODE` selects."""

import importlib
import os

MODE = os.environ["MODE"]
if MODE == "gevent":
    importlib.import_module("gevent.monkey").patch_all()
elif MODE == "eventlet":
    importlib.import_module("eventlet").monkey_patch()


def serve_asgi() -> None:
    import socketio
    import uvicorn

    sio = socketio.AsyncServer(async_mode=MODE)

    @sio.event
    async def send(_sid: str, number: int) -> None:
        await sio.emit(MODE, number)

    uvicorn.run(socketio.ASGIApp(sio), host="0.0.0.0", port=8080, lifespan="off", log_level="warning")


def serve_flask() -> None:
    import flask
    import flask_socketio

    app = flask.Flask(__name__)
    sio = flask_socketio.SocketIO(app, async_mode=MODE)
    sio.on_event("send", lambda number: sio.emit(MODE, number))
    sio.run(app, host="0.0.0.0", port=8080, allow_unsafe_werkzeug=True)


if MODE == "asgi":
    serve_asgi()
else:
    serve_flask()
