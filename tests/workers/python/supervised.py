"""The README's setups for Uvicorn and Gunicorn. This file is also Gunicorn's configuration."""

import asyncio
import os
import sys
import time

OPTIONS = {"url": os.environ["STARLING_URL"], "key": os.environ["WORKER_KEY"], "resume": True}
starling = None


def asgi():
    import socketio
    from starling_worker import use_starling

    sio = socketio.AsyncServer(async_mode="asgi")

    @sio.event
    async def count(sid):
        async with sio.session(sid) as session:
            value = session["count"] = session.get("count", 0) + 1
        await asyncio.sleep(0.02)
        return value, os.getpid()

    @sio.event
    async def disconnect(sid, reason):
        await sio.emit("left", reason, to=sid)

    async def start():
        global starling
        starling = await use_starling(sio, **OPTIONS)

    async def stop():
        await starling.close()

    return socketio.ASGIApp(sio, on_startup=start, on_shutdown=stop)


def wsgi(async_mode):
    import flask
    import flask_socketio
    from starling_worker import use_starling

    global starling
    app = flask.Flask(__name__)
    sio = flask_socketio.SocketIO(app, async_mode=async_mode)

    @sio.event
    def count():
        value = flask.session["count"] = flask.session.get("count", 0) + 1
        time.sleep(0.02)
        return value, os.getpid()

    @sio.event
    def disconnect(reason):
        flask_socketio.emit("left", reason)

    starling = use_starling(sio, **OPTIONS)
    return app


def worker_exit(server, worker):
    if starling := getattr(sys.modules.get("supervised"), "starling", None):
        starling.close()
