"""Releases a connection so that its node can move it to another worker.

If the session ends before another worker has it, the disconnect handlers run here with the real reason.
"""

import contextlib
import time
from collections.abc import Collection
from functools import partial
from typing import Any

from .._base.loop import wait_for
from .._base.notices import Notices
from .._link.links import Links
from .._session import flask_session
from .._session.connection import Connection, Snapshot, current_stand_in, released_sids
from .._session.disconnects import end_socket
from .._session.sockets import Sockets
from .._wire import outgoing
from .._wire.incoming import Release
from .steps import MOVE_REASON, POLL_SECONDS, Calls, Steps, python_reason

_CLIENT_ACK_SECONDS = 1


class Releaser:
    def __init__(self, server: Any, links: Links, sockets: Sockets, steps: Steps) -> None:
        self._server = server
        self._links = links
        self._sockets = sockets
        self._lock = sockets.lock
        self._steps = steps
        self._notices = Notices()

    def release(self, connection: Connection, frame: Release, since: float) -> Calls:
        """Handles a node's request to release a connection to another worker.

        Waits a moment if the connection is busy.
        """
        waited, timeout = time.monotonic() - since, frame.timeout_ms / 1000
        with self._lock:
            running = connection.handlers > 0 or self._steps.is_disconnecting(connection)
            callbacks = (self._server.manager.callbacks.get(each.sid, {}) for each in connection.sockets.values())
            owed = any(callable(entry) for table in callbacks for entry in list(table.values()))
        if waited < timeout and (running or (owed and waited < _CLIENT_ACK_SECONDS)):
            yield partial(self._server.sleep, POLL_SECONDS)
            return
        with self._lock:
            connection.release = None
            if connection.ended:
                return
            if not frame.for_key:
                self._sockets.sessions.save(connection)
            else:
                self._sockets.sessions.save_for_key(connection)
                connection.link.send(outgoing.departed(connection.conn))
            sockets = list(connection.sockets.values())
            if frame.optional and (running or owed or not all(socket.state for socket in sockets)):
                connection.link.send(outgoing.released(connection.conn, kept=True))
                return
            if running or owed:
                lost = "the ack of a handler that is still running" if running else "a callback that awaits its ack"
                self._notices.count(f"A connection moved to another worker, which loses {lost}")
            connection.released = True
            connection.has_left_for_key = frame.for_key
            connection.snapshot = self._snapshot(connection)
        released_sids.set(frozenset(socket.sid for socket in sockets))
        # After a move for a key, the sockets end for this worker's application as if their client had left.
        reason = "transport close" if connection.has_left_for_key else MOVE_REASON
        for socket in sockets:
            yield partial(end_socket, self._server, connection.eio_sid, socket.namespace, reason)
        with self._lock:
            flushed = self._links.flush()
        # Wait until all nodes have this worker's output, so that the next worker's output cannot overtake it.
        yield partial(wait_for, flushed) if self._server.is_asyncio_based() else flushed.result
        with self._lock:
            connection.link.send(outgoing.released(connection.conn, kept=False))
            self._steps.forget(connection)
            for socket in sockets:
                self._sockets.end_release(socket)

    def finish(self, connection: Connection, ended: Collection[str], reason: str) -> Calls:
        """Runs the disconnect handlers, with the real `reason`, for sockets that ended while moving to another worker.

        `ended` has their namespaces. The handlers have already run once, when the move began. They now see the sessions
        and rooms from before the move.
        """
        server, snapshot, connection.snapshot = self._server, connection.snapshot, None
        if snapshot is None or not ended or connection.has_left_for_key:
            return
        with self._lock:
            connection.stand_in, connection.sessions = True, snapshot.sessions
            self._sockets.connections[connection.eio_sid] = connection
        current_stand_in.set(connection)
        yield self._steps.register(connection, snapshot.environ)
        for namespace, (sid, rooms) in snapshot.sockets.items():
            if namespace not in ended:
                continue
            is_taken = partial(self._sockets.is_taken, sid, namespace)
            yield from self._steps.wait_while(is_taken)
            with self._lock:
                # Skip a socket whose client has meanwhile recovered its session here: the new socket gets its own
                # disconnect.
                if is_taken():
                    continue
                server.manager.basic_enter_room(sid, namespace, None, eio_sid=connection.eio_sid)
                for room in rooms:
                    # python-socketio refuses to add a socket to the room of another socket.
                    with contextlib.suppress(ValueError):
                        server.manager.basic_enter_room(sid, namespace, room)
            yield partial(end_socket, server, connection.eio_sid, namespace, python_reason(reason))
        with self._lock:
            self._steps.forget(connection)

    def _snapshot(self, connection: Connection) -> Snapshot:
        """Records a connection's state before its release.

        Sessions are copied, because disconnect handlers often clear them.
        """
        environ = flask_session.copy_environ(self._server.environ.get(connection.eio_sid, {}))
        sessions = {
            name: each.copy() if type(each) is dict else each for name, each in connection.sessions.copy().items()
        }
        get_rooms = self._server.manager.get_rooms
        sockets = {name: (socket.sid, get_rooms(socket.sid, name)) for name, socket in connection.sockets.items()}
        parks = [self._sockets.recovery.defer_park(socket) for socket in connection.sockets.values()]
        return Snapshot(environ, sessions, sockets, parks)
