"""Werkzeug's server, which `flask run` and Flask-SocketIO's `run` start."""

import socket
from importlib import import_module
from typing import Any
from weakref import WeakSet

from .._launch.wrapping import around
from . import peer
from .base import ThreadedServer, report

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
            _idle.add(server)
            original(server, *args, **named)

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
