"""The Python version of server.mjs, on the HTTP server that `SERVER` names."""

import os
from http.cookies import SimpleCookie
from pathlib import Path
from urllib.parse import parse_qs
from uuid import uuid4

SERVER, GUARDS, NAME, SHARED = (os.environ[name] for name in ("SERVER", "GUARDS", "NAME", "SHARED"))


class User:
    __slots__ = ("name",)

    def __init__(self, name):
        self.name = name


def record(line):
    with Path(SHARED, "log").open("a") as log:
        log.write(f"{line}\n")


def user_of(query, cookie):
    """The cookie `known=a` stands for a session in the memory of the instance `a`."""
    if ticket := parse_qs(query).get("ticket"):
        record(f"checked {ticket[0]}")
        return User(ticket[0])
    known = SimpleCookie(cookie).get("known")
    return User("ann") if known and known.value in (NAME, "all") else None


def you(user):
    return {"instance": NAME} | ({"user": user.name} if user else {})


def serve_flask():
    import flask
    import flask_socketio

    app = flask.Flask(__name__)
    sio = flask_socketio.SocketIO(app, async_mode=SERVER, cors_allowed_origins="*")
    sio.on_event("connect", lambda: flask_socketio.emit("you", you(flask.request.environ.get("user"))))
    inner = app.wsgi_app

    def guard(environ, start_response):
        environ["user"] = user_of(environ["QUERY_STRING"], environ.get("HTTP_COOKIE"))
        environ["request_id"] = uuid4()
        return inner(environ, start_response)

    if GUARDS:
        app.wsgi_app = guard
    sio.run(app, "0.0.0.0", 8080, **({"allow_unsafe_werkzeug": True} if SERVER == "threading" else {}))


def create_async(user_in):
    import socketio

    sio = socketio.AsyncServer(async_mode=SERVER)

    @sio.event
    async def connect(sid, environ, _auth):
        await sio.emit("you", you(user_in(environ)), to=sid)

    return sio


def serve_asgi():
    import contextlib

    import socketio
    import uvicorn
    from starlette.applications import Starlette
    from starlette.routing import Mount

    @contextlib.asynccontextmanager
    async def lifespan(_):
        yield {"pool": NAME}

    sio = create_async(lambda environ: environ["asgi.scope"].get("user"))
    app = Starlette(routes=[Mount("/", socketio.ASGIApp(sio))], lifespan=lifespan)

    async def guard(scope, receive, send):
        if scope["type"] != "lifespan":
            scope["user"] = user_of(scope["query_string"].decode(), dict(scope["headers"]).get(b"cookie", b"").decode())
            scope["state"]["request_id"] = uuid4()
        await app(scope, receive, send)

    uvicorn.run(guard if GUARDS else app, host="0.0.0.0", port=8080, log_level="warning")


def serve_aiohttp():
    from aiohttp import web

    @web.middleware
    async def guard(request, handler):
        request["user"] = user_of(request.query_string, request.headers.get("cookie"))
        request["request_id"] = uuid4()
        return await handler(request)

    app = web.Application(middlewares=[guard] if GUARDS else [])
    create_async(lambda environ: environ["aiohttp.request"].get("user")).attach(app)
    web.run_app(app, port=8080)


{"asgi": serve_asgi, "aiohttp": serve_aiohttp}.get(SERVER, serve_flask)()
