"""Passes each connection's frames to python-socketio, in order and one at a time.

Application code never runs here. A job yields each call into the application, and the driver makes that call, or
awaits it, without the lock. One job runs per connection, so a slow handler does not delay other connections.
"""

from collections.abc import Callable, Iterator, Mapping
from contextvars import ContextVar
from functools import partial
from typing import Any

from . import _outgoing
from ._connection import Admission, Connection
from ._engine import AsyncEngineSocket, EngineSocket
from ._environ import build_environ
from ._incoming import (
    Closed,
    ConnectionFrame,
    Data,
    Disconnected,
    Membership,
    Open,
    Upgraded,
)
from ._link import Link
from ._sockets import Sockets
from ._wire import Json

Job = Iterator[Callable[[], object]]

_reserved_sid: ContextVar[str | None] = ContextVar("reserved_sid", default=None)

_HANDLER_WAIT_SECONDS = 5
_POLL_SECONDS = 0.05

_SERVER_DISCONNECT = "server disconnect"
_REASONS = {"parse error": "transport error", "forced close": _SERVER_DISCONNECT}


class Dispatcher:
    def __init__(self, server: Any, sockets: Sockets, environ: Mapping[str, object]) -> None:
        self._server = server
        self._sockets = sockets
        self._lock = sockets.lock
        self._environ = environ
        self._random_id: Callable[[], str] = server.eio.generate_id
        self._open: dict[Link, dict[int, Connection]] = {}

    def generate_id(self) -> str:
        """Replaces `eio.generate_id`, so that a new socket gets the id that its node has reserved."""
        sid = _reserved_sid.get()
        _reserved_sid.set(None)
        return sid or self._random_id()

    def receive(self, link: Link, frame: ConnectionFrame) -> list[Job]:
        connections = self._open.setdefault(link, {})
        if isinstance(frame, Open):
            opened = Connection(link, frame.conn, self._random_id(), frame.request["transport"] == "websocket")
            connections[frame.conn] = self._sockets.connections[opened.eio_sid] = opened
        connection = connections.get(frame.conn)
        if connection is None:
            if isinstance(frame, Data):
                link.consume(frame.cost)
        elif isinstance(frame, Upgraded):
            connection.upgraded = True
        elif isinstance(frame, Membership):
            self._sockets.apply(connection, frame)
        else:
            if isinstance(frame, Closed):
                del connections[frame.conn]
            connection.inbox.append(frame)
            if not connection.running:
                connection.running = True
                return [self._drain(connection)]
        return []

    def link_ended(self, link: Link) -> list[Job]:
        conns = list(self._open.get(link, ()))
        jobs = [job for conn in conns for job in self.receive(link, Closed(conn, "transport close"))]
        self._open.pop(link, None)
        return jobs

    def _drain(self, connection: Connection) -> Job:
        while True:
            with self._lock:
                if not connection.inbox:
                    connection.running = False
                    return
                frame = connection.inbox.popleft()
            match frame:
                case Open():
                    yield from self._handshake(connection, frame.request)
                case Data():
                    yield from self._deliver(connection, frame)
                case Disconnected():
                    disconnect = self._server._handle_disconnect
                    yield partial(disconnect, connection.eio_sid, frame.namespace, _SERVER_DISCONNECT)
                case Closed():
                    yield from self._close(connection, _REASONS.get(frame.reason, frame.reason))

    def _handshake(self, connection: Connection, request: Json) -> Job:
        server = self._server
        environ: dict[str, Any] = {}
        # This refusal stands if the check raises an exception.
        refusal: str | None = "Bad Request"

        def check() -> None:
            nonlocal refusal
            environ.update(build_environ(request, server.async_mode), **self._environ)
            refusal = self._refusal(environ, request["transport"])

        yield check
        if refusal:
            with self._lock:
                connection.closing = True
                connection.link.send(_outgoing.refuse(connection.conn, 400, f'"{refusal}"'))
                self._open.get(connection.link, {}).pop(connection.conn, None)
                self._forget(connection)
            return
        stand_in = AsyncEngineSocket if server.is_asyncio_based() else EngineSocket
        server.eio.sockets[connection.eio_sid] = stand_in(server, connection, self._lock)
        yield partial(server._handle_eio_connect, connection.eio_sid, environ)
        with self._lock:
            connection.link.send(_outgoing.accept(connection.conn))

    def _refusal(self, environ: dict[str, Any], transport: str) -> str | None:
        """Applies the restrictions that the application has configured. The node has applied its own."""
        eio, origin = self._server.eio, environ.get("HTTP_ORIGIN")
        if origin and eio.cors_allowed_origins:
            allowed = eio._cors_allowed_origins(environ)
            if allowed is not None and origin not in allowed:
                return "Not an accepted origin."
        return None if transport in eio.transports else "Invalid transport"

    def _deliver(self, connection: Connection, frame: Data) -> Job:
        server, eio_sid = self._server, connection.eio_sid
        if not connection.closing:
            _reserved_sid.set(frame.reserved_sid)
            yield partial(server._handle_eio_message, eio_sid, frame.packet.text)
            _reserved_sid.set(None)
            for attachment in frame.packet.attachments:
                # If the server has rejected the packet, it would parse an attachment as the next packet.
                if eio_sid in server._binary_packet:
                    yield partial(server._handle_eio_message, eio_sid, attachment)
        with self._lock:
            connection.link.consume(frame.cost)

    def _close(self, connection: Connection, reason: str) -> Job:
        with self._lock:
            was_closing, connection.closing = connection.closing, True
        # A client closes its transport when the server disconnects it. The disconnect handler, which may still be
        # running in another task, needs the session and the rooms.
        for _ in range(round(_HANDLER_WAIT_SECONDS / _POLL_SECONDS)):
            if not self._is_disconnecting(connection):
                break
            yield partial(self._server.sleep, _POLL_SECONDS)
        if not was_closing:
            yield partial(self._server._handle_eio_disconnect, connection.eio_sid, reason)
        with self._lock:
            # Sockets remain if a connect or disconnect handler has raised an exception.
            for socket in list(connection.sockets.values()):
                self._server.manager.basic_disconnect(socket.sid, socket.namespace)
            self._forget(connection)

    def _is_disconnecting(self, connection: Connection) -> bool:
        with self._lock:
            admitted = (socket for socket in connection.sockets.values() if socket.admission is Admission.DONE)
            return not all(self._server.manager.is_connected(socket.sid, socket.namespace) for socket in admitted)

    def _forget(self, connection: Connection) -> None:
        server = self._server
        for table in (self._sockets.connections, server.eio.sockets, server.environ, server._binary_packet):
            table.pop(connection.eio_sid, None)
