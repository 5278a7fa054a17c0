"""Creates sockets from what a node has saved: resumed ones, recovered ones, and stand-ins for a trial before a move.

Invariant: the connect handler decides about each of them, because a deploy may have changed who is allowed in.
"""

from functools import partial
from typing import Any

from socketio.packet import CONNECT_ERROR

from . import _outgoing
from ._connection import Admission, Connection, current_stand_in, released_sids
from ._incoming import Restore
from ._notices import Notices
from ._sockets import Sockets
from ._steps import MOVE_REASON, Calls, Steps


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
        # The socket can return to this worker before its disconnect handler has finished.
        yield from self._steps.wait_while(lambda: sockets.is_taken(frame.sid, frame.namespace))
        with self._lock:
            if connection.closing:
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
        yield from (self._end_trial if connection.stand_in else self._complete)(connection, frame, returned)

    def _complete(self, connection: Connection, frame: Restore, returned: bool) -> Calls:
        """The server has deleted the socket if the connect handler has refused it."""
        with self._lock:
            socket = connection.sockets.get(frame.namespace)
            if socket is None:
                self._sockets.sessions.undo_restore(connection, frame.namespace)
            elif frame.recovers and returned:
                self._sockets.admit(socket)
            elif socket.admission is not Admission.DONE:
                # The connect handler has raised an exception.
                self._refuse(connection, frame)
                self._server.manager.basic_disconnect(socket.sid, socket.namespace)
            connection.restoring = None
            if not frame.recovers:
                connection.link.send(_outgoing.resumed(connection.conn, frame.namespace))
        if socket and socket.kicked:
            yield partial(self._server.disconnect, socket.sid, socket.namespace)

    def _end_trial(self, connection: Connection, frame: Restore, returned: bool) -> Calls:
        with self._lock:
            socket, connection.restoring = connection.sockets.get(frame.namespace), None
            accepted = returned and socket is not None
        if accepted:
            token = released_sids.set(frozenset([frame.sid]))
            yield partial(self._server._handle_disconnect, connection.eio_sid, frame.namespace, MOVE_REASON)
            released_sids.reset(token)
        with self._lock:
            if frame.namespace in connection.sockets:
                self._server.manager.basic_disconnect(frame.sid, frame.namespace)
            is_welcome = accepted and socket is not None and not socket.kicked
            connection.link.send(_outgoing.tried(connection.conn, frame.namespace, is_welcome))

    def _fail(self, connection: Connection, frame: Restore, cause: str) -> None:
        self._notices.count(f"A saved session cannot be restored: {cause}")
        if frame.recovers:
            self._sockets.recovery.discard(frame)
        self._refuse(connection, frame)

    def _refuse(self, connection: Connection, frame: Restore) -> None:
        """Makes the client reconnect, or after a trial stay where it is."""
        if connection.stand_in:
            connection.link.send(_outgoing.tried(connection.conn, frame.namespace, accepted=False))
        elif frame.recovers:
            # The client would receive a refusal, and then not try again.
            connection.link.send(_outgoing.close(connection.conn))
        else:
            refusal = self._server.packet_class(
                CONNECT_ERROR, {"message": "Unable to resume"}, namespace=frame.namespace
            )
            self._sockets.send_packet(connection.eio_sid, refusal)
