"""The steps that pass a connection's handshake, packets and end to python-socketio.

Application code never runs here. A step yields each call into the application, and the driver (`_asyncio` or
`_threaded`) makes that call, or awaits it, without the worker's lock.
"""

import time
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any

from .._base.identity import Declined
from .._handshake.findings import has_connect_handler
from .._handshake.guards import Accepted, Guards
from .._handshake.replay import Response
from .._session import flask_session
from .._session.begun import current_handler
from .._session.connection import (
    Admission,
    Connection,
    Recoverable,
    connecting_sid,
    released_sids,
)
from .._session.disconnects import end_connection
from .._session.endings import Endings
from .._session.engine import AsyncEngineSocket, EngineSocket
from .._session.faults import report_exception
from .._session.sessions import is_saved
from .._session.sockets import Sockets
from .._wire import outgoing
from .._wire.environ import RECOVERED, RESUMED, TRIAL
from .._wire.fields import Json, Packet
from .._wire.incoming import Data
from .._wire.private_id import new_private_id, split_private_id

Call = Callable[[], object]
Calls = Iterator[Call]

SERVER_DISCONNECT = "server disconnect"
MOVE_REASON = "server shutting down"
POLL_SECONDS = 0.02

_HANDLER_WAIT_SECONDS = 5
# A disconnect deletes the session, so it first waits for the connection's running handlers. It waits at most until the
# newest one has run for this long.
_HEAD_START_SECONDS = 0.25

_REASONS = {
    "parse error": "transport error",
    "forced close": SERVER_DISCONNECT,
    "server namespace disconnect": SERVER_DISCONNECT,
    "client namespace disconnect": "client disconnect",
}

_reserved_sid: ContextVar[str | None] = ContextVar("reserved_sid", default=None)


def python_reason(reason: str) -> str:
    """python-socketio's name for a node's disconnect reason."""
    return _REASONS.get(reason, reason)


@contextmanager
def _until_declined() -> Iterator[None]:
    """Suppresses `Declined`, also inside an exception group, which `contextlib.suppress` does only from Python 3.12."""
    try:
        yield
    except* Declined:
        pass


class Steps:
    def __init__(self, server: Any, sockets: Sockets, endings: Endings, guards: Guards) -> None:
        self.random_id: Callable[[], str] = server.eio.generate_id
        self._server = server
        self._sockets = sockets
        self._lock = sockets.lock
        self._endings = endings
        self._guards = guards

    def generate_id(self) -> str:
        """Replaces `eio.generate_id`, so that a new socket gets the id that its node has reserved."""
        sid = _reserved_sid.get()
        _reserved_sid.set(None)
        return sid or self.random_id()

    def handshake(self, connection: Connection, request: Json) -> Calls:
        if request.get("resumed"):
            connection.unchecked, frame = request, outgoing.accept(connection.conn, [])
        elif isinstance(verdict := (yield from self._open(connection, request, None)), Accepted):
            findings = verdict.findings._replace(once=has_connect_handler(self._server.eio))
            frame = outgoing.accept(
                connection.conn, verdict.headers, findings._asdict() if request.get("compare") else None
            )
        else:
            with self._lock:
                connection.link.send(outgoing.refuse(connection.conn, verdict.status, verdict.headers, verdict.body))
                self.forget(connection)
            return
        with self._lock:
            connection.link.send(frame)

    def open_moved(self, connection: Connection, additions: str | None = None) -> Generator[Call, None, bool]:
        """Runs the deferred handshake of a connection that has moved to this worker. Returns false if it is refused."""
        request, connection.unchecked = connection.unchecked, None
        if request and not connection.closing:
            yield from self._open(connection, request, additions)
        return connection.eio_sid in self._server.environ

    def _open(
        self, connection: Connection, request: Json, additions: str | None
    ) -> Generator[Call, None, Accepted | Response]:
        verdict = yield from self._guards.check(connection, request, additions)
        if isinstance(verdict, Response):
            return verdict
        environ, connection.additions = verdict.environ | {TRIAL: connection.stand_in}, verdict.additions
        if flask_session.APP in environ and is_saved(connection):
            yield lambda: setattr(connection, "cookie_session", flask_session.CookieSession(environ))
            if connection.cookie_session is None:
                return Response.text(400, '"Bad Request"')
        self._add_engine_socket(connection)
        # An application can replace Engine.IO's connect handler, and refuse a client there.
        connect, results = partial(self._server.eio._trigger_event, "connect", connection.eio_sid, environ), [False]

        async def connect_async() -> None:
            results.append(await connect())

        yield connect_async if self._server.is_asyncio_based() else lambda: results.append(connect())
        if results[-1] is None or results[-1] is True:
            return verdict
        self._server.environ.pop(connection.eio_sid, None)
        refusal = self._server.eio._unauthorized(results[-1] or None)
        return Response(401, refusal["headers"] + verdict.headers, refusal["response"].decode())

    def _add_engine_socket(self, connection: Connection) -> None:
        engine_socket = AsyncEngineSocket if self._server.is_asyncio_based() else EngineSocket
        self._server.eio.sockets[connection.eio_sid] = engine_socket(self._server, connection, self._sockets)

    def register(self, connection: Connection, environ: dict[str, Any]) -> Call:
        """Returns the call that registers a temporary connection with the server, as for a trial of its handlers."""
        self._add_engine_socket(connection)
        return partial(self._server._handle_eio_connect, connection.eio_sid, environ)

    def deliver(self, connection: Connection, frame: Data) -> Calls:
        server, eio_sid, call = self._server, connection.eio_sid, self._sockets.late_joins.begin_handler(connection)
        token = current_handler.set(call)
        if connection.closing:
            pass
        elif frame.reserved_sid and not (yield from self.open_moved(connection)):
            with self._lock:
                connection.link.send(outgoing.close(connection.conn))
        elif frame.reserved_sid:
            yield from self.connect(
                connection, frame.reserved_sid, frame.packet, 0 if connection.link.recovers else None
            )
        else:
            yield partial(server._handle_eio_message, eio_sid, frame.packet.text)
            for attachment in frame.packet.attachments:
                # Pass an attachment only if the server expects one. If the server has rejected the packet, it would
                # parse the attachment as a new packet.
                if eio_sid in server._binary_packet:
                    yield partial(server._handle_eio_message, eio_sid, attachment)
        current_handler.reset(token)
        with self._lock:
            self._sockets.late_joins.end_handler(connection, call)
            connection.link.consume(frame.cost)

    def connect(
        self, connection: Connection, sid: str, packet: Packet, claim: int | None
    ) -> Generator[Call, None, bool]:
        """Runs the connect handler, and returns false if it raises an exception.

        `claim` is None unless the socket is recoverable. It then identifies the session's latest recovery, or is 0 for
        a new session.
        """
        server, frame = self._server, connection.restoring
        pid, packet = split_private_id(server.packet_class, packet, connection.link.recovers)
        is_recovered = frame is not None and frame.recovers
        if claim is not None:
            connection.next_recoverable = Recoverable(
                claim, pid if is_recovered else None if frame else new_private_id()
            )
        environ = server.environ.get(connection.eio_sid, {})
        is_resumed = frame is not None and not is_recovered and connection.assigned is None
        environ.update({RESUMED: is_resumed, RECOVERED: is_recovered})
        connection.environ_size = 0
        returned = False

        def call() -> None:
            nonlocal returned
            with self._reporting_connect(connection), _until_declined():
                server._handle_eio_message(connection.eio_sid, packet.text)
                returned = True

        async def call_async() -> None:
            nonlocal returned
            with self._reporting_connect(connection), _until_declined():
                await server._handle_eio_message(connection.eio_sid, packet.text)
                returned = True

        _reserved_sid.set(sid)
        token = connecting_sid.set(sid)
        yield call_async if server.is_asyncio_based() else call
        connecting_sid.reset(token)
        _reserved_sid.set(None)
        connection.next_recoverable, connection.environ_size = None, len(environ)
        if connection.link.moves_sockets:
            with self._lock:
                self._sockets.sessions.note_connected(connection, sid)
        return returned

    @contextmanager
    def _reporting_connect(self, connection: Connection) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            report_exception(self._lock, connection, "connect", error)
            raise

    def close(self, connection: Connection, reason: str, on_parked: Callable[[], None]) -> Calls:
        until = connection.last_start + _HEAD_START_SECONDS
        yield from self.wait_while(lambda: connection.handlers and time.monotonic() < until)
        with self._lock:
            was_closing, connection.closing = connection.closing, True
            if reason != "parse error":
                self._sockets.park(connection)
            on_parked()
            parked = frozenset(socket.sid for socket in connection.sockets.values() if socket.parked)
        # Wait for a disconnect handler that is still running in another task, because it needs the session and the
        # rooms. A client closes its transport as soon as the server disconnects it.
        yield from self.wait_while(lambda: self.is_disconnecting(connection))
        if not was_closing:
            released_sids.set(parked)
            yield partial(end_connection, self._server, connection.eio_sid, python_reason(reason))
        with self._lock:
            self.forget(connection)

    def wait_while(self, condition: Callable[[], object]) -> Calls:
        for _ in range(round(_HANDLER_WAIT_SECONDS / POLL_SECONDS)):
            if not condition():
                return
            yield partial(self._server.sleep, POLL_SECONDS)

    def is_disconnecting(self, connection: Connection) -> bool:
        with self._lock:
            admitted = (socket for socket in connection.sockets.values() if socket.admission is Admission.DONE)
            return not all(self._server.manager.is_connected(socket.sid, socket.namespace) for socket in admitted)

    def forget(self, connection: Connection) -> None:
        self.unregister(connection)
        self._endings.add(connection)

    def unregister(self, connection: Connection) -> None:
        server = self._server
        # Sockets remain if a connect or disconnect handler has raised an exception.
        for socket in list(connection.sockets.values()):
            server.manager.basic_disconnect(socket.sid, socket.namespace)
        connection.closing = True
        for table in (self._sockets.connections, server.eio.sockets, server.environ, server._binary_packet):
            table.pop(connection.eio_sid, None)
