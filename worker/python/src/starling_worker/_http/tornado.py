"""The server of Tornado."""

import asyncio
import socket
from importlib import import_module
from typing import Any

from .._launch.wrapping import around
from . import peer
from .base import HttpServer, report


class Tornado(HttpServer):
    name = "Tornado"

    @classmethod
    def install(cls) -> type:
        server_class = import_module("tornado.httpserver").HTTPServer

        @around(server_class, "start_request")
        def start_request(original: Any, server: Any, server_connection: object, connection: Any) -> object:
            delegate = original(server, server_connection, connection)

            @around(delegate, "headers_received")
            def _(original: Any, start_line: object, headers: Any) -> object:
                if visitor := peer.parse(headers.pop(peer.HEADER, None)):
                    connection.context.address = visitor.remote
                    connection.context.remote_ip = visitor.address
                    connection.context.protocol = server.protocol or visitor.scheme
                return original(start_line, headers)

            return delegate

        return report(cls, server_class, "initialize")

    def application(self) -> object:
        return self._server.request_callback

    def listeners(self) -> list[Any]:
        return [] if self._server._stopped else list(self._server._sockets.values())

    def keep_alive_seconds(self) -> float:
        return float(self._server.conn_params.header_timeout)

    def accept(self, stream: socket.socket, address: str) -> None:
        # Only an `AsyncServer` runs on Tornado, so the caller is on its loop.
        connection = import_module("tornado.iostream").IOStream(stream)
        asyncio.get_running_loop().call_soon(self._server.handle_stream, connection, (address, 0))
