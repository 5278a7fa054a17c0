"""Passes each connection's frames to python-socketio, in order and one at a time.

Application code never runs here. A job yields each call into the application, and the driver makes that call, or
awaits it, without the lock. One job runs per connection, so a slow handler does not delay other connections.
"""

import asyncio
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future
from contextvars import ContextVar
from functools import partial
from typing import Any

from socketio.packet import CONNECT_ERROR

from . import _outgoing
from ._connection import Admission, Connection, released_sids
from ._engine import AsyncEngineSocket, EngineSocket
from ._environ import RESUMED, build_environ
from ._incoming import (
    Closed,
    ConnectionFrame,
    Data,
    Disconnected,
    Membership,
    Open,
    Release,
    Restore,
    Upgraded,
)
from ._link import Link
from ._links import Links
from ._notices import Notices
from ._sockets import Sockets
from ._wire import Json

Job = Iterator[Callable[[], object]]

_reserved_sid: ContextVar[str | None] = ContextVar("reserved_sid", default=None)

_HANDLER_WAIT_SECONDS = 5
_POLL_SECONDS = 0.02
_CLIENT_ACK_SECONDS = 1

_SERVER_DISCONNECT = "server disconnect"
_REASONS = {"parse error": "transport error", "forced close": _SERVER_DISCONNECT}


async def _await(future: "Future[None]") -> None:
    await asyncio.wrap_future(future)


class Dispatcher:
    def __init__(self, server: Any, links: Links, sockets: Sockets, environ: Mapping[str, object]) -> None:
        self._server = server
        self._links = links
        self._sockets = sockets
        self._lock = sockets.lock
        self._environ = environ
        self._random_id: Callable[[], str] = server.eio.generate_id
        self._open: dict[Link, dict[int, Connection]] = {}
        self._notices = Notices()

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
            if isinstance(frame, Release):
                connection.release = frame, time.monotonic()
            else:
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
                self._sockets.sessions.touch(connection)
                # A release comes after all input, which includes the acks that arrive while it waits.
                frame = connection.inbox.popleft() if connection.inbox else None
                if frame is None and (connection.release is None or connection.closing):
                    connection.running = False
                    return
            match frame:
                case None if connection.release:
                    yield from self._release(connection, *connection.release)
                case Restore():
                    yield from self._restore(connection, frame)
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
                connection.link.send(_outgoing.refuse(connection.conn, 400, f'"{refusal}"'))
                self._forget(connection)
            return
        stand_in = AsyncEngineSocket if server.is_asyncio_based() else EngineSocket
        server.eio.sockets[connection.eio_sid] = stand_in(server, connection, self._sockets)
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
            if frame.reserved_sid:
                server.environ.get(eio_sid, {})[RESUMED] = connection.restoring is not None
            _reserved_sid.set(frame.reserved_sid)
            yield partial(server._handle_eio_message, eio_sid, frame.packet.text)
            _reserved_sid.set(None)
            for attachment in frame.packet.attachments:
                # If the server has rejected the packet, it would parse an attachment as the next packet.
                if eio_sid in server._binary_packet:
                    yield partial(server._handle_eio_message, eio_sid, attachment)
        with self._lock:
            connection.link.consume(frame.cost)

    def _restore(self, connection: Connection, frame: Restore) -> Job:
        link, sockets = connection.link, self._sockets
        refusal = self._server.packet_class(CONNECT_ERROR, {"message": "Unable to resume"}, namespace=frame.namespace)
        # After a lost link the socket can return to this worker before its disconnect handler has finished.
        yield from self._wait_while(lambda: sockets.find(frame.sid, frame.namespace))
        with self._lock:
            if connection.closing:
                return
            if sockets.find(frame.sid, frame.namespace) or not sockets.sessions.restore(connection, frame):
                sockets.send_packet(connection.eio_sid, refusal)
                return
            connection.restoring, connection.resumed = frame, True
        yield from self._deliver(connection, Data(frame.conn, frame.sid, frame.packet, cost=0))
        with self._lock:
            socket = connection.sockets.get(frame.namespace)
            if socket and socket.admission is not Admission.DONE:
                # The connect handler has raised an exception.
                sockets.send_packet(connection.eio_sid, refusal)
                self._server.manager.basic_disconnect(socket.sid, socket.namespace)
            connection.restoring = None
            link.send(_outgoing.resumed(connection.conn, frame.namespace))
        if socket and socket.kicked:
            yield partial(self._server.disconnect, socket.sid, socket.namespace)

    def _release(self, connection: Connection, frame: Release, since: float) -> Job:
        """Replies to `RELEASE`, or waits a moment if the connection is busy."""
        waited, timeout = time.monotonic() - since, frame.timeout_ms / 1000
        with self._lock:
            running = connection.handlers > 0 or self._is_disconnecting(connection)
            callbacks = (self._server.manager.callbacks.get(each.sid, {}) for each in connection.sockets.values())
            owed = any(callable(entry) for table in callbacks for entry in list(table.values()))
        if waited < timeout and (running or (owed and waited < _CLIENT_ACK_SECONDS)):
            yield partial(self._server.sleep, _POLL_SECONDS)
            return
        with self._lock:
            connection.release = None
            self._sockets.sessions.save(connection)
            sockets = list(connection.sockets.values())
            if frame.optional and (running or owed or not all(socket.state for socket in sockets)):
                connection.link.send(_outgoing.released(connection.conn, kept=True))
                return
            if running or owed:
                lost = "the ack of a handler that is still running" if running else "a callback that awaits its ack"
                self._notices.count(f"A connection moved to another worker, which loses {lost}")
            connection.released = True
        released_sids.set(frozenset(socket.sid for socket in sockets))
        for socket in sockets:
            yield partial(self._server._handle_disconnect, connection.eio_sid, socket.namespace, "server shutting down")
        with self._lock:
            flushed = self._links.flush()
        # The next worker's output must not overtake this one's on any node.
        yield partial(_await, flushed) if self._server.is_asyncio_based() else flushed.result
        with self._lock:
            connection.link.send(_outgoing.released(connection.conn, kept=False))
            self._forget(connection)
            for socket in sockets:
                self._sockets.end_release(socket)

    def _wait_while(self, condition: Callable[[], object]) -> Job:
        for _ in range(round(_HANDLER_WAIT_SECONDS / _POLL_SECONDS)):
            if not condition():
                return
            yield partial(self._server.sleep, _POLL_SECONDS)

    def _close(self, connection: Connection, reason: str) -> Job:
        with self._lock:
            was_closing, connection.closing = connection.closing, True
        # A client closes its transport when the server disconnects it. The disconnect handler, which may still be
        # running in another task, needs the session and the rooms.
        yield from self._wait_while(lambda: self._is_disconnecting(connection))
        if not was_closing:
            yield partial(self._server._handle_eio_disconnect, connection.eio_sid, reason)
        with self._lock:
            self._forget(connection)

    def _is_disconnecting(self, connection: Connection) -> bool:
        with self._lock:
            admitted = (socket for socket in connection.sockets.values() if socket.admission is Admission.DONE)
            return not all(self._server.manager.is_connected(socket.sid, socket.namespace) for socket in admitted)

    def _forget(self, connection: Connection) -> None:
        server = self._server
        # Sockets remain if a connect or disconnect handler has raised an exception.
        for socket in list(connection.sockets.values()):
            server.manager.basic_disconnect(socket.sid, socket.namespace)
        connection.closing = True
        self._open.get(connection.link, {}).pop(connection.conn, None)
        for table in (self._sockets.connections, server.eio.sockets, server.environ, server._binary_packet):
            table.pop(connection.eio_sid, None)
