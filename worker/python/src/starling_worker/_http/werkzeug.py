"""Werkzeug's server, which `flask run` and Flask-SocketIO's `run` start."""

import inspect
import socket
from importlib import import_module
from typing import Any
from weakref import WeakSet

from .._launch.wrapping import around
from . import peer
from .base import ThreadedServer, place, report

# The parent process of a reloader creates a server, and never runs it.
_idle: WeakSet[Any] = WeakSet()


class Werkzeug(ThreadedServer):
    name = "Werkzeug"

    @classmethod
    def install(cls) -> type:
        serving = import_module("werkzeug.serving")
        around(serving.WSGIRequestHandler, "make_environ")(lambda make, handler: peer.apply_to_environ(make(handler)))

        @around(serving.BaseWSGIServer, "__init__")
        def create(original: Any, server: Any, *args: object, **named: object) -> None:
            call = inspect.signature(original).bind(server, *args, **named)
            given = call.arguments
            requested = given["host"], given["port"]
            if given.get("fd") is None and not given.get("ssl_context") and "://" not in given["host"]:
                given["host"], given["port"] = place(given["app"], *requested)
            _idle.add(server)
            original(*call.args, **call.kwargs)
            if requested[1]:
                # The server prints this address, at which the node listens in its place.
                server.host, server.port = requested

        def run(original: Any, server: object, *args: object, **named: object) -> None:
            _idle.discard(server)
            original(server, *args, **named)

        for method in ("serve_forever", "handle_request"):
            around(serving.BaseWSGIServer, method)(run)
        return report(cls, serving.BaseWSGIServer)

    def application(self) -> object:
        return self._server.app

    def listeners(self) -> list[Any]:
        return [] if self._server in _idle or self._server.fileno() < 0 else [self._server.socket]

    def is_starting(self) -> bool:
        return self._server in _idle and self._server.fileno() >= 0

    def _serve(self, stream: socket.socket, peer: tuple[str, int]) -> None:
        if self._server.verify_request(stream, peer):
            self._server.finish_request(stream, peer)
