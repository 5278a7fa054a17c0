"""The WSGI server of gevent."""

import socket
from importlib import import_module
from typing import Any

from .._launch.wrapping import around
from . import peer
from .base import ThreadedServer, report


class Gevent(ThreadedServer):
    name = "gevent"

    @classmethod
    def install(cls) -> type:
        pywsgi = import_module("gevent.pywsgi")
        around(pywsgi.WSGIHandler, "get_environ")(lambda make, handler: peer.apply_to_environ(make(handler)))
        return report(cls, pywsgi.WSGIServer)

    def application(self) -> object:
        return self._server.application

    def listeners(self) -> list[Any]:
        return [self._server.socket] if self._server.started else []

    def _serve(self, stream: socket.socket, peer: tuple[str, int]) -> None:
        self._server.handler_class(stream, peer, self._server).handle()
