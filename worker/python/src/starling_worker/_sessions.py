"""Keeps each socket's session saved on its node, and restores it for a resumed socket."""

import importlib
from collections.abc import Iterable
from typing import Any

from . import _outgoing, _state
from ._connection import Admission, Connection
from ._incoming import Restore
from ._notices import Notices

# The entry of the environ in which Flask-SocketIO keeps a connection's copy of `flask.session`.
_FLASK_SESSION = "saved_session"
# A task can keep a session and change it at any time, so each tick also compares this many idle connections.
_SWEEP = 250


class Sessions:
    """The caller holds the worker's lock, except for `touch`: waiting for the lock would reorder handler threads."""

    def __init__(self, server: Any) -> None:
        self._server = server
        self._touched: set[Connection] = set()
        self._sweep: list[Connection] = []
        self._notices = Notices()

    def touch(self, connection: Connection) -> None:
        """Makes the next tick look for a change."""
        if connection.link.resumes:
            self._touched.add(connection)

    def tick(self, connections: Iterable[Connection]) -> None:
        self._sweep = self._sweep or list(connections)
        touched = {self._touched.pop() for _ in range(len(self._touched))}
        due = touched.union(self._sweep[-_SWEEP:])
        del self._sweep[-_SWEEP:]
        self._touched.update([each for each in touched if each.handlers or each.running])
        for connection in due:
            self.save(connection)

    def save(self, connection: Connection) -> None:
        """Sends each state that has changed. What a disconnect handler does to a session is not saved."""
        if not connection.link.resumes or connection.closing or connection.released:
            return
        for socket in connection.sockets.values():
            if socket.admission is Admission.DONE:
                state = self._encode(connection, socket.namespace)
                if state != socket.state:
                    socket.state = state
                    connection.link.send(_outgoing.save(connection.conn, socket.namespace, state))

    def restore(self, connection: Connection, frame: Restore) -> bool:
        try:
            sessions = _state.decode(frame.state)
        except ValueError as error:
            self._notices.count(f"A saved session cannot be restored, so its client must reconnect: {error}")
            return False
        connection.sessions[frame.namespace] = sessions.get("socketio", {})
        environ = self._server.environ[connection.eio_sid]
        if "flask" in sessions and "flask.app" in environ:
            managed = importlib.import_module("flask_socketio")._ManagedSession
            environ.setdefault(_FLASK_SESSION, managed(sessions["flask"]))
        return True

    def _encode(self, connection: Connection, namespace: str) -> bytes:
        sessions = {"socketio": connection.sessions.get(namespace, {})}
        flask = self._server.environ.get(connection.eio_sid, {}).get(_FLASK_SESSION)
        if isinstance(flask, dict):
            sessions["flask"] = dict(flask)
        try:
            return _state.encode(sessions)
        except ValueError as error:
            self._notices.once(f"A session cannot be saved, so its client must reconnect if this worker stops: {error}")
            return b""
