"""Keeps each socket's session saved on its node, and restores it for a resumed or recovered socket."""

from collections.abc import Iterable
from typing import Any

from .._base.identity import Identity
from .._base.notices import Notices
from .._wire import outgoing
from .._wire import state as _state
from .._wire.incoming import Restore
from . import flask_session
from .assignments import Assignments
from .connection import Admission, Connection, Socket
from .reports import Renewals, Reports

# How many idle connections each tick also checks for changed sessions, because a task can change one at any time.
_SWEEP = 250
_MAX_REPORTED = 20


def is_saved(connection: Connection) -> bool:
    return connection.link.resumes or connection.link.recovers


def saved_additions(frame: Restore) -> str | None:
    """The HTTP middleware's saved changes to a resumed connection's request.

    None for a recovering client, whose new handshake must pass the middleware itself.
    """
    try:
        return None if frame.recovers else _state.decode(frame.state).get("request")
    except ValueError:
        return None


class Sessions:
    """Saves and restores the sockets' sessions.

    The caller holds the worker's lock. Only `touch` may be called without it, because handler threads that waited for
    the lock could continue in another order.
    """

    def __init__(self, server: Any, reports: Reports) -> None:
        self._server = server
        self._reports = reports
        self._assignments = Assignments(server)
        self._touched: set[Connection] = set()
        self._sweep: list[Connection] = []
        self._reported: set[str] = set()
        self._notices = Notices()

    def touch(self, connection: Connection) -> None:
        """Makes the next tick check whether the connection's sessions have changed."""
        if is_saved(connection):
            self._touched.add(connection)

    def tick(self, connections: Iterable[Connection]) -> None:
        self._sweep = self._sweep or list(connections)
        touched = {self._touched.pop() for _ in range(len(self._touched))}
        due = touched.union(self._sweep[-_SWEEP:])
        del self._sweep[-_SWEEP:]
        self._touched.update([each for each in touched if each.handlers or each.running])
        for connection in due:
            self.save(connection)
        self._reports.tick(self._save_after_emit)

    def renew_reports(self, renewals: Renewals) -> None:
        self._reports.renew(renewals, self._save_after_emit)

    def _save_after_emit(self, socket: Socket) -> None:
        """Saves a changed session at once, and again after the running handlers, which may still update it."""
        self.save(socket.connection)
        socket.connection.awaits_save = True

    def save(self, connection: Connection) -> None:
        """Sends the node each session of the connection that has changed.

        Changes by a disconnect handler are not saved.
        """
        if not is_saved(connection) or connection.closing or connection.released or connection.stand_in:
            return
        if connection.link.resumes and connection.environ_size:
            self._note_additions(connection)
        for socket in connection.sockets.values():
            if socket.admission is Admission.DONE and not socket.parked:
                state = self.encode(socket)
                if state != socket.state:
                    socket.state = state
                    connection.link.send(outgoing.save(connection.conn, socket.namespace, state))
                    self._reports.note_saved(socket)

    def save_after_handlers(self, connection: Connection) -> None:
        """Saves a session after a join, a leave or an emit, once no handler runs.

        Handlers often record such a change in the session, and a crash would otherwise lose that record.
        """
        if connection.awaits_save and not connection.handlers:
            connection.awaits_save = False
            self.save(connection)

    def note_connected(self, connection: Connection, sid: str) -> None:
        """Called after a connect handler. Repeats the assignments of a socket that has moved for a routing key."""
        for socket in connection.sockets.values():
            if socket.sid == sid:
                self._assignments.note_connected(socket, connection.assigned or [])
        connection.assigned = None

    def save_for_key(self, connection: Connection) -> None:
        """Sends the states for a move to the worker of a routing key."""
        for socket in connection.sockets.values():
            if socket.admission is Admission.DONE:
                moving = self._describe(socket) | {"assigned": self._assignments.of(socket)}
                # The session may be recovered from this state, if the client is lost during the move.
                whole = socket.recoverable and self._encode(moving | self._values(socket))
                state = whole or self._encode(moving)
                connection.link.send(outgoing.save(connection.conn, socket.namespace, state))

    def encode(self, socket: Socket) -> bytes:
        """Encodes a socket's session for its node, or returns no bytes if it cannot be saved.

        The secret recovery id is left out, because the nodes write the state to disk.
        """
        return self._encode(self._values(socket) | self._describe(socket))

    def _values(self, socket: Socket) -> dict[str, Any]:
        connection = socket.connection
        saved = {"socketio": connection.sessions.get(socket.namespace, {})}
        flask = self._server.environ.get(connection.eio_sid, {}).get(flask_session.COPY)
        if isinstance(flask, dict):
            saved["flask"] = dict(flask)
        if connection.cookie_session:
            saved["cookie"] = connection.cookie_session.digests
        if connection.added_entries:
            saved["entries"] = sorted(connection.added_entries)
        return saved

    def _describe(self, socket: Socket) -> dict[str, Any]:
        saved: dict[str, Any] = {}
        if socket.connection.additions is not None:
            saved["request"] = socket.connection.additions
        if socket.recoverable:
            saved["claim"] = socket.recoverable.claim
        if socket.identity:
            saved["identity"] = list(socket.identity)
        return saved

    def _encode(self, saved: dict[str, Any]) -> bytes:
        try:
            return _state.encode(saved)
        except ValueError as error:
            self._notices.once(f"A session cannot be saved, so its client will reconnect with a new one: {error}")
            return b""

    def restore(self, connection: Connection, frame: Restore) -> int | None:
        """Restores a socket's saved session.

        Returns the session's claim number, which rises at each recovery, or None if the session is not recoverable.
        Raises `ValueError` if the client needs a new session.
        """
        saved, environ = _state.decode(frame.state), self._server.environ[connection.eio_sid]
        claim: int | None = frame.claim or saved.get("claim")
        if claim is not None and not connection.link.recovers:
            raise ValueError("it is recoverable, and this worker does not have the option recover")
        connection.assigned = None
        connection.saved_identity = Identity(*saved["identity"]) if "identity" in saved else None
        if "assigned" in saved and not frame.recovers:
            connection.assigned = saved["assigned"]
            return claim
        if "assigned" in saved and "socketio" not in saved:
            raise ValueError("its session was not saved")
        if flask_session.APP in environ:
            cookie = connection.cookie_session
            if cookie is None or cookie.is_void(saved.get("cookie")):
                raise ValueError("the application no longer accepts its Flask session cookie")
            if "flask" in saved:
                environ.setdefault(flask_session.COPY, cookie.merge(saved["flask"], saved.get("cookie")))
        connection.sessions[frame.namespace] = saved.get("socketio", {})
        if not frame.recovers:
            connection.added_entries |= frozenset(saved.get("entries", ()))
        return claim

    def empty(self, socket: Socket) -> None:
        """Clears another user's restored session in place, because the connect handler may hold a reference to it."""
        connection = socket.connection
        sessions = [connection.sessions.pop(socket.namespace, None)]
        if len(connection.sockets) == 1:
            sessions.append(self._server.environ.get(connection.eio_sid, {}).pop(flask_session.COPY, None))
        for session in sessions:
            if isinstance(session, dict | list | set):
                session.clear()

    def undo_restore(self, connection: Connection, namespace: str) -> None:
        """Removes a restored session after a refusal, because the client can connect again as another user."""
        connection.sessions.pop(namespace, None)
        if not connection.sockets:
            self._server.environ.get(connection.eio_sid, {}).pop(flask_session.COPY, None)

    def has_entries(self, connection: Connection) -> bool:
        """Whether a resumed connection's environ again has the entries that handlers added on an earlier worker."""
        lost = connection.added_entries.difference(self._server.environ.get(connection.eio_sid, ()))
        for name in sorted(lost - self._reported)[: _MAX_REPORTED - len(self._reported)]:
            self._reported.add(name)
            self._notices.once(f"environ[{name!r}] does not move, so its clients reconnect: keep it in the session")
        return not lost

    def _note_additions(self, connection: Connection) -> None:
        """Records the names of the entries that event handlers have put in the environ.

        Names with a dot are skipped, because frameworks use such names for their own entries.
        """
        environ = self._server.environ.get(connection.eio_sid, {})
        if len(environ) <= connection.environ_size:
            return
        names, connection.environ_size = map(str, list(environ)[connection.environ_size :]), len(environ)
        connection.added_entries |= {name for name in names if "." not in name and name != flask_session.COPY}
