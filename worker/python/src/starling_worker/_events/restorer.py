"""Creates sockets from the state that a node has saved: resumed ones, recovered ones, and stand-ins.

A stand-in is a temporary socket that only shows whether the connect handler would accept a client, as before a move to
this worker. Before a recovery with other credentials, a stand-in without saved state finds the client's user.

Invariant: the connect handler decides about each socket, because a deploy may have changed who is allowed in.
"""

from collections.abc import Generator
from functools import partial
from typing import Any

from socketio.packet import CONNECT_ERROR

from .._base.notices import Notices
from .._session import flask_session
from .._session.connection import (
    Admission,
    Connection,
    Socket,
    current_stand_in,
    released_sids,
)
from .._session.disconnects import end_socket
from .._session.sessions import saved_additions
from .._session.sockets import Sockets
from .._wire import outgoing
from .._wire.environ import TRIAL
from .._wire.incoming import Data, Restore, Verify
from .exit import saved_input
from .steps import MOVE_REASON, Call, Calls, Steps


class Restorer:
    def __init__(self, server: Any, sockets: Sockets, steps: Steps) -> None:
        self._server = server
        self._sockets = sockets
        self._lock = sockets.lock
        self._steps = steps
        self._notices = Notices()

    def restore(self, connection: Connection, frame: Restore) -> Calls:
        sockets = self._sockets
        if connection.stand_in:
            current_stand_in.set(connection)
        additions = saved_additions(frame) if connection.unchecked else None
        is_open = yield from self._steps.open_moved(connection, additions)
        # Wait until the socket id is free, because a socket can move back here while its disconnect handler still runs.
        yield from self._steps.wait_while(lambda: sockets.is_taken(frame.sid, frame.namespace))
        with self._lock:
            if connection.closing:
                return
            if not is_open:
                self._fail(connection, frame, "the application has refused its handshake")
                return
            if sockets.is_taken(frame.sid, frame.namespace):
                self._fail(connection, frame, "the handlers of its previous socket are still running")
                return
            try:
                claim = sockets.sessions.restore(connection, frame)
            except ValueError as error:
                self._fail(connection, frame, str(error))
                return
            connection.restoring = frame
            connection.resumed |= not frame.recovers
        returned = yield from self._steps.connect(connection, frame.sid, frame.packet, claim)
        if connection.stand_in:
            accepted = yield from self._end_trial(connection, frame.namespace, returned)
            with self._lock:
                connection.link.send(outgoing.tried(connection.conn, frame.namespace, accepted is not None))
        else:
            yield from self._complete(connection, frame, returned)

    def verify(self, connection: Connection, frame: Verify) -> Calls:
        """Finds the user of a client that wants to recover a session with other credentials.

        The connect handler runs on a temporary connection with its own id and environ, so it changes neither the
        session nor the real connection.
        """
        steps, link, user = self._steps, connection.link, ""
        if (yield from steps.open_moved(connection)) and not connection.closing:
            trial = Connection(link, connection.conn, steps.random_id(), connection.upgraded, stand_in=True)
            with self._lock:
                environ = flask_session.copy_environ(self._server.environ.get(connection.eio_sid, {}))
                self._sockets.connections[trial.eio_sid], trial.holds = trial, connection.holds
            token = current_stand_in.set(trial)
            yield steps.register(trial, environ | {TRIAL: True})
            returned = yield from steps.connect(trial, steps.random_id(), frame.packet, None)
            accepted = yield from self._end_trial(trial, frame.namespace, returned)
            current_stand_in.reset(token)
            user = accepted.identity.user if accepted and accepted.identity else ""
            with self._lock:
                steps.unregister(trial)
        with self._lock:
            link.send(outgoing.verified(connection.conn, frame.namespace, frame.sid, user))

    def _complete(self, connection: Connection, frame: Restore, returned: bool) -> Calls:
        """Finishes resuming or recovering a socket after its connect handler.

        `returned` is false if the handler raised an exception. If it refused the socket, the server has already deleted
        it.
        """
        with self._lock:
            socket = connection.sockets.get(frame.namespace)
            if connection.declined:
                self._decline(connection, frame)
                return
            if socket is None:
                self._sockets.sessions.undo_restore(connection, frame.namespace)
            elif frame.recovers and returned:
                self._sockets.admit(socket)
            elif socket.admission is not Admission.DONE:
                # The connect handler has raised an exception.
                self._refuse(connection, frame)
                self._server.manager.basic_disconnect(socket.sid, socket.namespace)
            connection.restoring = None
            if socket and not frame.recovers and not self._sockets.sessions.has_entries(connection):
                connection.link.send(outgoing.close(connection.conn))
            elif not frame.recovers:
                connection.link.send(outgoing.resumed(connection.conn, frame.namespace))
        if socket and socket.kicked:
            yield partial(self._server.disconnect, socket.sid, socket.namespace)
        elif socket and frame.recovers and returned:
            for packet in saved_input(frame.state):
                yield from self._steps.deliver(connection, Data(connection.conn, None, packet, cost=0))

    def _decline(self, connection: Connection, frame: Restore) -> None:
        """Gives a new session to a client that is not the user of the saved one."""
        socket = connection.sockets.get(frame.namespace)
        if socket is None or socket.admission is Admission.PENDING:
            connection.link.send(outgoing.decline(connection.conn, frame.namespace))
        else:
            self._fail(connection, frame, "the connect handler has named another user")
        if socket:
            self._server.manager.basic_disconnect(socket.sid, socket.namespace)
        self._sockets.sessions.undo_restore(connection, frame.namespace)
        connection.restoring, connection.declined = None, False

    def _end_trial(self, trial: Connection, namespace: str, returned: bool) -> Generator[Call, None, Socket | None]:
        """Removes the temporary socket of a trial run of the connect handler. Returns the socket if it was accepted."""
        with self._lock:
            socket, trial.restoring = trial.sockets.get(namespace), None
        if socket is None:
            return None
        if returned:
            token = released_sids.set(frozenset([socket.sid]))
            yield partial(end_socket, self._server, trial.eio_sid, namespace, MOVE_REASON)
            released_sids.reset(token)
        with self._lock:
            if namespace in trial.sockets:
                self._server.manager.basic_disconnect(socket.sid, namespace)
        return socket if returned and not socket.kicked else None

    def _fail(self, connection: Connection, frame: Restore, cause: str) -> None:
        self._notices.count(f"A saved session cannot be restored: {cause}")
        if frame.recovers:
            self._sockets.recovery.discard(frame)
        self._refuse(connection, frame)

    def _refuse(self, connection: Connection, frame: Restore) -> None:
        """Rejects a socket that cannot be restored.

        Its client reconnects. If the node was only testing whether this worker would accept the client, the client
        stays on its current worker.
        """
        if connection.stand_in:
            connection.link.send(outgoing.tried(connection.conn, frame.namespace, accepted=False))
        elif frame.recovers:
            # Close the connection instead of refusing, because a client does not retry after a refusal.
            connection.link.send(outgoing.close(connection.conn))
        else:
            refusal = self._server.packet_class(
                CONNECT_ERROR, {"message": "Unable to resume"}, namespace=frame.namespace
            )
            self._sockets.send_packet(connection.eio_sid, refusal)
