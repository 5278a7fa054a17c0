"""The WSGI server of Eventlet."""

import socket
from importlib import import_module
from typing import Any

from .._launch.wrapping import around
from . import peer
from .base import Environ, ThreadedServer, report


class Eventlet(ThreadedServer):
    name = "Eventlet"

    @classmethod
    def install(cls) -> type:
        wsgi = import_module("eventlet.wsgi")

        @around(wsgi.HttpProtocol, "get_environ")
        def get_environ(original: Any, handler: object) -> Environ:
            environ = peer.apply_to_environ(original(handler))
            environ["headers_raw"] = tuple(each for each in environ["headers_raw"] if each[0].lower() != peer.HEADER)
            return environ

        return report(cls, wsgi.Server)

    def application(self) -> object:
        return self._server.app

    def listeners(self) -> list[Any]:
        return [self._server.socket] if self._server.socket.fileno() >= 0 else []

    def _serve(self, stream: socket.socket, peer: tuple[str, int]) -> None:
        self._server.process_request([peer, stream, import_module("eventlet.wsgi").STATE_IDLE])
