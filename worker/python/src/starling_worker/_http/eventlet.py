"""The WSGI server of Eventlet. An application first listens, and only then shows what it serves there."""

import socket
from importlib import import_module
from typing import Any

from .._launch.wrapping import around
from . import peer, ports
from .base import Environ, ThreadedServer, place, report


class Eventlet(ThreadedServer):
    name = "Eventlet"

    @classmethod
    def install(cls) -> type:
        eventlet, wsgi = import_module("eventlet"), import_module("eventlet.wsgi")
        requested: dict[object, Any] = {}

        @around(wsgi.HttpProtocol, "get_environ")
        def get_environ(original: Any, handler: object) -> Environ:
            environ = peer.apply_to_environ(original(handler))
            environ["headers_raw"] = tuple(each for each in environ["headers_raw"] if each[0].lower() != peer.HEADER)
            return environ

        @around(eventlet, "listen")
        def listen(original: Any, addr: Any, *args: object, **named: object) -> object:
            if not (isinstance(addr, tuple) and ports.is_held_by_node(addr[1])):
                return original(addr, *args, **named)
            placeholder = original(("127.0.0.1", 0))
            requested[placeholder] = addr
            return placeholder

        @around(wsgi, "server")
        def serve(original: Any, sock: Any, site: object, *args: object, **named: object) -> None:
            address = requested.pop(sock, None) or sock.getsockname()
            if isinstance(address, tuple) and not hasattr(sock, "do_handshake"):
                host, port = place(site, *address[:2])
                if port != address[1]:
                    sock.close()
                    sock = eventlet.listen((host, port), socket.AF_INET6 if ":" in host else socket.AF_INET)
            original(sock, site, *args, **named)

        return report(cls, wsgi.Server)

    def application(self) -> object:
        return self._server.app

    def listeners(self) -> list[Any]:
        return [self._server.socket] if self._server.socket.fileno() >= 0 else []

    def _serve(self, stream: socket.socket, peer: tuple[str, int]) -> None:
        self._server.process_request([peer, stream, import_module("eventlet.wsgi").STATE_IDLE])
