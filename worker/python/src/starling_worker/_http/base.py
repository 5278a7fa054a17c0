"""What a worker needs from an HTTP server, and the means to observe one."""

import asyncio
import contextlib
import math
import socket
from collections.abc import Iterable
from typing import Any, Protocol

from .._base import forks
from .._base.loop import spawn_on
from .._base.notices import Notices
from .._launch.wrapping import around

Environ = dict[str, Any]

_notices = Notices()


class HttpServer:
    """Wraps the object of a server in this process."""

    name: str

    def __init__(self, server: Any) -> None:
        self._server = server

    @classmethod
    def install(cls) -> type:
        """Makes all such servers apply the header of `peer`, and report their creation. Returns their class."""
        raise NotImplementedError

    def application(self) -> object:
        """The outermost application."""
        raise NotImplementedError

    def listeners(self) -> list[Any]:
        """The sockets on which it serves now."""
        raise NotImplementedError

    def accept(self, stream: socket.socket, address: str) -> None:
        """Gives it a connection, which it closes. Any thread can call this, and it does not block."""
        raise NotImplementedError

    def is_starting(self) -> bool:
        """Whether it is loading the application or running its startup hooks."""
        return False

    def has_websockets(self) -> bool:
        return True

    def compresses_websockets(self) -> bool:
        return True

    def keep_alive_seconds(self) -> float:
        """How long it leaves an idle connection open."""
        return math.inf

    def detach(self, environ: Environ) -> None:
        """Makes an environ usable after the end of its request."""

    def complete(self, environ: Environ, route: list[Any]) -> None:
        """Adds this process's objects to the environ of a connection that has moved here."""


class ThreadedServer(HttpServer):
    def accept(self, stream: socket.socket, address: str) -> None:
        def serve() -> None:
            # The worker closes its end after a timeout, and in the middle of a long refusal.
            with stream, contextlib.suppress(OSError):
                self._serve(stream, (address, 0))

        forks.spawn(serve)

    def _serve(self, stream: socket.socket, peer: tuple[str, int]) -> None:
        raise NotImplementedError


class LoopServer(HttpServer):
    _loop: asyncio.AbstractEventLoop

    def listeners(self) -> list[Any]:
        servers = [server for server in self._servers() if server]
        if servers:
            self._loop = servers[0].get_loop()
        return [listener for server in servers for listener in server.sockets or ()]

    def accept(self, stream: socket.socket, address: str) -> None:
        spawn_on(self._loop, self._connect(stream))

    async def _connect(self, stream: socket.socket) -> None:
        try:
            await self._loop.connect_accepted_socket(self._protocol, stream)
        except Exception as error:  # noqa: BLE001
            _notices.count(f"Cannot pass a handshake to this version of {self.name}: {error!r}")
            stream.close()

    def _servers(self) -> Iterable[asyncio.Server | None]:
        raise NotImplementedError

    def _protocol(self) -> Any:
        raise NotImplementedError


class Observer(Protocol):
    def add(self, server: HttpServer) -> None: ...


observers: list[Observer] = []


def report(kind: type[HttpServer], owner: Any, method: str = "__init__") -> type:
    """Gives each object of a class to the observers when its method has returned. Returns the class."""

    @around(owner, method)
    def _(original: Any, server: object, /, *args: object, **named: object) -> object:
        result = original(server, *args, **named)
        for observer in observers.copy():
            observer.add(kind(server))
        return result

    server_class: type = owner
    return server_class
