"""An unedited service: `python -m service VARIANT`. With `QUEUE` it has a Redis manager.

Clients join `lobby`, and can call the server's methods. Most variants have something that keeps them stock servers.
"""

import asyncio
import os
import sys
from typing import Any

import socketio

QUEUE, PORT = os.environ.get("QUEUE"), int(os.environ["PORT"])


def wsgi(async_mode: str = "threading") -> Any:
    import flask
    import flask_socketio

    app = flask.Flask(__name__)
    sio = flask_socketio.SocketIO(app, async_mode=async_mode, message_queue=QUEUE)
    # Many applications do this, which mounts a second server in front of the first.
    sio.init_app(app, channel="socketio")
    sio.on_event("connect", lambda _auth: flask_socketio.join_room("lobby"))
    sio.on_event("pid", os.getpid)
    sio.on_event("do", lambda calls: [getattr(sio.server, name)(**named) for name, named in calls])
    sio.on_event("poll", lambda: sio.server.emit("vote", 1, callback=lambda vote: sio.emit("voted", vote)))
    return app


def wsgi_with_call() -> Any:
    from starling_worker import use_starling

    use_starling((app := wsgi()).extensions["socketio"])
    return app


async def serve_aiohttp(variant: str) -> None:
    from aiohttp import web

    manager = socketio.AsyncRedisManager(QUEUE) if QUEUE else None
    sio = socketio.AsyncServer(async_mode="aiohttp", client_manager=manager)
    sio.on("pid", lambda _sid: os.getpid())

    @sio.event
    async def connect(sid: str, _environ: object) -> None:
        await sio.enter_room(sid, "lobby")

    @sio.event
    async def do(_sid: str, calls: list[Any]) -> list[object]:
        results = (getattr(sio, name)(**named) for name, named in calls)
        return [await each if asyncio.iscoroutine(each) else each for each in results]

    sio.attach(app := web.Application())
    await (runner := web.AppRunner(app)).setup()
    await web.TCPSite(runner, "127.0.0.1", PORT).start()
    if variant == "also-unix":
        await web.UnixSite(runner, "service.sock").start()
    elif variant == "late-call":
        from starling_worker import use_starling

        print("counted", (await (await use_starling(sio)).count()).sockets)
    await asyncio.Event().wait()


def main(variant: str) -> None:
    if variant == "flask":
        wsgi().run(port=PORT)
    elif variant == "unpatched":
        app = wsgi("gevent")
        app.extensions["socketio"].run(app, port=PORT)
    elif variant == "own-check":
        from werkzeug.serving import ThreadedWSGIServer

        class Checking(ThreadedWSGIServer):
            def verify_request(self, request: object, client_address: Any) -> bool:
                return client_address[0] == "127.0.0.1"

        Checking("127.0.0.1", PORT, wsgi()).serve_forever()
    elif variant == "wsgiref-with-call":
        from socketserver import ThreadingMixIn
        from wsgiref.simple_server import WSGIServer, make_server

        make_server(
            "127.0.0.1", PORT, wsgi_with_call(), type("Server", (ThreadingMixIn, WSGIServer), {})
        ).serve_forever()
    else:
        asyncio.run(serve_aiohttp(variant))


if __name__ == "__main__":
    main(sys.argv[1])
