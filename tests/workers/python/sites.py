"""One site with HTTP middleware, on each HTTP server: `sites.py SERVER PORT`, or `sites:wsgi()` and `sites:asgi`.

The middleware admits a request with an unspent ticket, which is a file in the folder `TICKETS` with the user's name.
It removes the header `X-Role`. The page `/peer` shows what the server knows about the visitor.
With `SITE_UNEDITED` the site does not use the package.
"""

import sys

SERVER = sys.argv[1] if __name__ == "__main__" else ""
if SERVER == "gevent":
    import gevent.monkey

    gevent.monkey.patch_all()
elif SERVER == "eventlet":
    import eventlet

    eventlet.monkey_patch()

import asyncio
import contextlib
import gc
import json
import os
import signal
import subprocess
from importlib import import_module
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs

import socketio

PREFIX = os.environ.get("SITE_PREFIX", "")
REFUSAL = {"WWW-Authenticate": "Ticket"}
COOKIE = "seen=1"


def use_starling(sio: Any) -> Any:
    if "SITE_UNEDITED" not in os.environ:
        return import_module("starling_worker").use_starling(sio)
    gc.freeze()
    return asyncio.sleep(0) if isinstance(sio, socketio.AsyncServer) else None


def spend(query: str) -> str | None:
    with contextlib.suppress(KeyError, FileNotFoundError):
        ticket = Path(os.environ["TICKETS"], parse_qs(query)["ticket"][0])
        user = ticket.read_text()
        ticket.unlink()
        return user
    return None


def peer(address: str, scheme: str, headers: Any) -> str:
    return json.dumps([address, scheme, [str(name) for name in headers if "starling" in str(name).lower()]])


def who(environ: dict[str, Any], user: object) -> dict[str, object]:
    leaked = [key for key in environ if key.startswith(("HTTP_STARLING", "HTTP_X_ROLE"))]
    return {"user": user, "leaked": leaked, "pid": os.getpid()}


def wsgi(async_mode: str = "threading") -> Any:
    import flask
    import flask_socketio

    app = flask.Flask(__name__)
    sio = flask_socketio.SocketIO(app, async_mode=async_mode)
    sio.on_event("who", lambda: who(flask.request.environ, flask.request.environ.get("user")))
    use_starling(sio)

    def guard(environ: dict[str, Any], start: Any) -> Any:
        if environ["PATH_INFO"] == "/peer":
            start("200 OK", [])
            headers = [key for key in environ if key.startswith("HTTP_")]
            return [peer(environ["REMOTE_ADDR"], environ["wsgi.url_scheme"], headers).encode()]
        if not (user := spend(environ["QUERY_STRING"])):
            start("401 Unauthorized", list(REFUSAL.items()))
            return [b"no ", b"ticket"]
        environ.pop("HTTP_X_ROLE", None)
        environ.update(user=[user, environ["REMOTE_ADDR"]], PATH_INFO=environ["PATH_INFO"].removeprefix(PREFIX))
        return app(environ, lambda status, headers: start(status, [*headers, ("Set-Cookie", COOKIE)]))

    return guard


def asgi() -> Any:
    from starlette.applications import Starlette
    from starlette.responses import Response

    sio = socketio.AsyncServer(async_mode="asgi")

    @sio.on("who")
    def _(sid: str) -> object:
        scope = sio.get_environ(sid)["asgi.scope"]
        assert scope["app"] is app and scope["state"]["pool"] is sio and b"x-role" not in dict(scope["headers"])
        return who(sio.get_environ(sid), scope["state"]["user"])

    @contextlib.asynccontextmanager
    async def lifespan(_: object) -> Any:
        await use_starling(sio)
        # Clients that arrive now must wait for the middleware.
        await asyncio.sleep(0.3)
        yield {"pool": sio}

    app = Starlette(lifespan=lifespan)
    app.mount(f"{PREFIX}/socket.io", socketio.ASGIApp(sio, socketio_path=None))

    async def guard(scope: dict[str, Any], receive: Any, send: Any) -> None:
        async def send_with_cookie(event: dict[str, Any]) -> None:
            await send({**event, "headers": [*event.get("headers", ()), (b"set-cookie", COOKIE.encode())]})

        if scope["type"] == "lifespan":
            await app(scope, receive, send)
        elif scope["path"] == "/peer":
            await Response(peer(scope["client"][0], scope["scheme"], dict(scope["headers"])))(scope, receive, send)
        elif user := spend(scope["query_string"].decode()):
            scope["state"]["user"] = [user, scope["client"][0]]
            scope["headers"] = [header for header in scope["headers"] if header[0] != b"x-role"]
            await app(scope, receive, send_with_cookie)
        else:
            await Response("no ticket", 401, REFUSAL)(scope, receive, send)

    return guard


def run_aiohttp(port: int) -> None:
    from aiohttp import web

    @web.middleware
    async def guard(request: web.Request, handler: Any) -> Any:
        assert request.transport.get_extra_info("peername")[0] == request.remote
        if request.path == "/peer":
            return web.Response(text=peer(request.remote, request.scheme, request.headers))
        if not (user := spend(request.query_string)):
            raise web.HTTPUnauthorized(headers=REFUSAL, text="no ticket")
        request = request.clone(headers=[header for header in request.headers.items() if header[0].lower() != "x-role"])
        request["user"] = user
        response = await handler(request)
        response.headers.add("Set-Cookie", COOKIE)
        return response

    sio, app = socketio.AsyncServer(async_mode="aiohttp"), web.Application(middlewares=[guard])

    @sio.on("who")
    def _(sid: str) -> object:
        request = sio.get_environ(sid)["aiohttp.request"]
        assert request.app is app and "ticket" in request.query and "starling-ticket" not in request.headers
        return who(sio.get_environ(sid), [request["user"], request.transport.get_extra_info("peername")[0]])

    async def start(_: object) -> None:
        await use_starling(sio)
        # A private server that listens first must get neither the handshakes nor the pages.
        await (private := web.AppRunner(web.Application())).setup()
        await web.TCPSite(private, "127.0.0.1", 0).start()

    sio.attach(app, f"{PREFIX}/socket.io")
    app.on_startup.append(start)
    web.run_app(app, host="127.0.0.1", port=port)


async def run_tornado(port: int) -> None:
    import tornado.web

    sio = socketio.AsyncServer(async_mode="tornado")
    sio.on("who", lambda sid: who(sio.get_environ(sid), sio.get_environ(sid)["tornado.handler"].current_user))

    class Guard(socketio.get_tornado_handler(sio)):
        def prepare(self) -> None:
            request = self.request
            if request.path == "/peer":
                self.finish(peer(request.remote_ip, request.protocol, request.headers))
            elif user := spend(request.query):
                request.headers.pop("X-Role", None)
                self.current_user = [user, request.remote_ip]
                self.add_header("Set-Cookie", COOKIE)
            else:
                self.set_status(401)
                self.set_header("WWW-Authenticate", "Ticket")
                self.finish("no ticket")

    starling = await use_starling(sio)
    tornado.web.Application([(".*", Guard)]).listen(port, "127.0.0.1")
    await (starling or asyncio.Event()).wait()


def job() -> None:
    """A forked child that calls the application's factory again."""
    wsgi()
    print("the job has linked", flush=True)
    signal.pause()


def main(port: int) -> None:
    if SERVER == "aiohttp":
        run_aiohttp(port)
    elif SERVER == "tornado":
        asyncio.run(run_tornado(port))
    elif SERVER == "gevent":
        from gevent.pywsgi import WSGIServer

        WSGIServer(("127.0.0.1", port), wsgi(SERVER)).serve_forever()
    elif SERVER == "eventlet":
        from eventlet import wsgi as server

        app = wsgi(SERVER)
        server.server(eventlet.listen(("127.0.0.1", port)), app)
    elif SERVER.startswith("wsgiref"):
        from wsgiref.simple_server import make_server

        http = make_server("127.0.0.1", port, wsgi())
        if SERVER == "wsgiref-forked" and os.fork():
            os.wait()
        http.serve_forever()
    else:
        from werkzeug.serving import run_simple

        app = wsgi()
        if SERVER == "parent":
            subprocess.Popen([sys.executable, __file__, "werkzeug", "0"])
            signal.signal(signal.SIGUSR1, lambda *_: os.fork() or job())
        run_simple("127.0.0.1", port, app, threaded=True, use_reloader=SERVER == "reloader")


if SERVER:
    main(int(sys.argv[2]))
