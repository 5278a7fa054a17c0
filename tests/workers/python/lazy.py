"""A guarded site that builds its Socket.IO server after it listens: `lazy.py SERVER PORT`, `lazy:wsgi` or `lazy:asgi`.

`BUILD_AT` is the path or a parameter of the request that builds it. With `task`, a thread awaits the file `build`.
"""

import sys

SERVER = sys.argv[1] if __name__ == "__main__" else ""
if SERVER == "eventlet":
    import eventlet.wsgi

    eventlet.monkey_patch()

import os
import threading
import time

BUILD_AT = os.environ["BUILD_AT"]
built = []


def build():
    import socketio

    mode = os.environ["MODE"]
    sio = (socketio.AsyncServer if mode == "asgi" else socketio.Server)(async_mode=mode)

    def shout(sid, text):
        sio.enter_room(sid, "hall")
        sio.emit("shouted", text, to="hall")

    async def shout_async(sid, text):
        await sio.enter_room(sid, "hall")
        await sio.emit("shouted", text, to="hall")

    sio.on("shout", shout_async if mode == "asgi" else shout)
    if "OWN_IDS" in os.environ:
        sio.eio.generate_id = lambda: "id"
    if "EDITED" in os.environ:
        from starling_worker import use_starling

        use_starling(sio)
    built.append((socketio.ASGIApp if mode == "asgi" else socketio.WSGIApp)(sio))


def status_of(path, query):
    """None for a request that goes to Socket.IO."""
    if BUILD_AT in (path, *query.split("&")) and not built:
        build()
    if path != "/socket.io/":
        return 200
    return 403 if "user=eve" in query else None if built else 404


def wsgi(environ, start):
    if not (status := status_of(environ["PATH_INFO"], environ.get("QUERY_STRING", ""))):
        return built[0](environ, start)
    start(f"{status} Page", [])
    return [environ["REMOTE_ADDR"].encode()]


async def asgi(scope, receive, send):
    from starlette.responses import Response

    if scope["type"] != "lifespan":
        status = status_of(scope["path"], scope["query_string"].decode())
        await (Response(scope["client"][0], status) if status else built[0])(scope, receive, send)


def build_later():
    while not os.path.exists("build"):
        time.sleep(0.02)
    build()


if BUILD_AT == "task":
    threading.Thread(target=build_later, daemon=True).start()
if SERVER == "eventlet":
    eventlet.wsgi.server(eventlet.listen(("127.0.0.1", int(sys.argv[2]))), wsgi)
elif SERVER == "werkzeug":
    from werkzeug.serving import run_simple

    run_simple("127.0.0.1", int(sys.argv[2]), wsgi, threaded=True)
