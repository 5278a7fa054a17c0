"""A worker's part in connection state recovery. The nodes hold the sessions and replay the missed events.

Invariant: each event without an ack reaches a recoverable socket as `EMIT` or as a broadcast, so a node records it and
appends a recovery offset. The client would mistake the last string of any other event for an offset.

`EMIT` goes to the socket's node only. In case that node is lost, the worker keeps the events that the client may not
have received, and copies them to another node when the socket disconnects.
"""

import bisect
import random
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from .._base.notices import Notices
from .._link.links import Links
from .._wire import outgoing
from .._wire.fields import Packet, Target
from .._wire.incoming import Restore
from .connection import Admission, Connection, Emitted, Recoverable, Socket
from .reports import Reports

# The memory budget for the events that are kept until clients confirm them, over all recoverable sessions. Above it,
# each session keeps only an equal share.
_KEPT_BYTES = 16 << 20
# The most bytes of unconfirmed events that are kept for one session.
_SESSION_BYTES = 4 << 20
_EARLY_BYTES = 64 << 20


class Recovery:
    """Sends events and room changes so that a session can be recovered.

    The caller holds the worker's lock. The events for a socket that can neither recover nor resume are sent in `WRITE`
    frames, which the node does not record for recovery.
    """

    def __init__(self, links: Links, reports: Reports) -> None:
        self._links = links
        self._reports = reports
        self._open: set[Recoverable] = set()
        self._size = 0
        self._notices = Notices()

    def write(self, socket: Socket, packet: Packet, has_ack: bool = False) -> None:
        session, connection = socket.recoverable, socket.connection
        is_pending = socket.admission is Admission.PENDING
        outlives_link = session or (connection.link.resumes and not is_pending)
        if session and is_pending and not socket.restoring:
            self._delay(connection, session, packet, has_ack)
        elif has_ack or not outlives_link:
            connection.link.send(outgoing.write(connection.conn, packet))
        elif connection.link.failure or (session and (is_pending or session.parked or connection.released)):
            # The session has left this connection or has not reached it yet. Broadcast to the socket's id instead,
            # because every node records a broadcast for recovery.
            target = Target(socket.namespace, [socket.sid])
            self._links.send_all(outgoing.broadcast(target, 0, packet), target.rooms)
        elif session is None:
            self._links.send_one(connection.link, outgoing.emit(connection.conn, socket.sid, 0, packet))
        else:
            frame = outgoing.emit(connection.conn, socket.sid, session.last, packet)
            previous, session.last = session.last, self._links.send_one(connection.link, frame)
            self._keep(session, Emitted(session.last, previous, packet))
            self._reports.note_emit(socket, packet.size)

    def change_room(self, socket: Socket, room: str, joins: bool, is_needless: bool = False) -> None:
        session, connection = socket.recoverable, socket.connection
        if session and (session.parked or session.in_transit or connection.is_ending):
            # Use a bulk operation, because a `JOIN` or `LEAVE` that arrives after the socket's end would prevent
            # recovery.
            bulk = outgoing.bulk_join if joins else outgoing.bulk_leave
            self._links.send_change(bulk(Target(socket.namespace, [socket.sid]), room))
            return
        if not joins:
            self._links.stamp_leave(connection.link)
        connection.link.send((outgoing.join if joins else outgoing.leave)(connection.conn, socket.namespace, room))
        # Keep other workers' later events from overtaking a leave. That is needless only if the socket was not in the
        # room and is on this instance's node: another node may have applied joins that it has not reported yet.
        if not joins and not (is_needless and connection.link.is_to_own_node):
            self._links.share_removal(connection.link, socket.namespace, socket.sid)
        self.count_change(socket)

    def count_change(self, socket: Socket) -> None:
        """Records that a join or a leave was sent to the socket's node."""
        socket.connection.awaits_save = True
        socket.connection.link.changes += 1
        if socket.recoverable:
            socket.recoverable.changes += 1
            self._reports.note_change(socket)

    def admitted(self, socket: Socket) -> None:
        if session := socket.recoverable:
            self._open.add(session)
            if socket.restoring and socket.restoring.recovers:
                session.in_transit = True
                sync = self._links.requests.call(socket.connection.link, outgoing.sync)
                sync.add_done_callback(lambda _: setattr(session, "in_transit", False))
            early, session.early, session.size = session.early, [], 0
            for packet, has_ack in early:
                self.write(socket, packet, has_ack)

    def refused(self, socket: Socket) -> None:
        """Sends the events that a connect handler emitted before it refused the socket, as python-socketio would."""
        if socket.admission is Admission.PENDING and (session := socket.recoverable):
            socket.recoverable = None
            for packet, _ in session.early:
                self.write(socket, packet)

    def confirm(self, connection: Connection) -> None:
        """Handles a client's pong by dropping the kept events from before its previous pong.

        The client has received those, because they preceded the ping that it is answering.
        """
        for socket in connection.sockets.values():
            if session := socket.recoverable:
                count = bisect.bisect(session.unconfirmed, session.last_at_pong, key=lambda each: each.position)
                self._drop(session, count)
                session.last_at_pong = session.last

    def park(self, socket: Socket, state: bytes) -> None:
        """Stores the last state of a disconnecting socket on the nodes, for recovery.

        An empty `state` ends the session.
        """
        session = socket.recoverable
        if session is None or session.parked or socket.connection.released:
            return
        if socket.admission is not Admission.PENDING:
            self._send_park(socket, session, state)
        session.parked = True
        self.forget(socket)

    def defer_park(self, socket: Socket) -> Callable[[], None]:
        """Returns a function that stores the socket's last saved state for recovery. It still works after `forget`."""
        if (session := socket.recoverable) is None or socket.state is None or socket.admission is Admission.PENDING:
            return lambda: None
        return partial(self._send_park, socket, replace(session, unconfirmed=[*session.unconfirmed]), socket.state)

    def discard(self, frame: Restore) -> None:
        """Ends a session that this worker cannot restore, so that its client gets a new one."""
        self._links.send_park(outgoing.park(frame.namespace, frame.sid, frame.claim, 0, 0, b""))

    def forget(self, socket: Socket) -> None:
        if session := socket.recoverable:
            self._drop(session, len(session.unconfirmed))
            self._open.discard(session)
            self._reports.forget(socket, session.parked)

    def _send_park(self, socket: Socket, session: Recoverable, state: bytes) -> None:
        others = [link for link in self._links.responsive() if link is not socket.connection.link]
        if state and others:
            backup = random.choice([link for link in others if not link.draining] or others)
            for position, previous, packet in session.unconfirmed:
                backup.send(outgoing.position(position) + outgoing.emit(0, socket.sid, previous, packet))
        report = session.claim, session.last, session.changes, state
        self._links.send_park(outgoing.park(socket.namespace, socket.sid, *report))
        # Count `PARK` as a room change, so that later presence queries wait for it. After a graceful close, the node
        # still lists the socket as a room member until it gets `PARK`.
        socket.connection.link.changes += 1

    def _delay(self, connection: Connection, session: Recoverable, packet: Packet, has_ack: bool) -> None:
        if session.size <= _EARLY_BYTES:
            session.early.append((packet, has_ack))
            session.size += packet.size
        else:
            self._notices.count("Closing a connection: more than 64 MiB of events wait for its connect handler")
            connection.link.send(outgoing.close(connection.conn))

    def _keep(self, session: Recoverable, emitted: Emitted) -> None:
        session.unconfirmed.append(emitted)
        session.size += emitted.packet.size
        self._size += emitted.packet.size
        most = min(_SESSION_BYTES, _KEPT_BYTES // len(self._open)) if self._size > _KEPT_BYTES else _SESSION_BYTES
        if session.size > most:
            excess, count = session.size - most * 3 // 4, 0
            while excess > 0:
                excess -= session.unconfirmed[count].packet.size
                count += 1
            self._drop(session, count)

    def _drop(self, session: Recoverable, count: int) -> None:
        size = sum(each.packet.size for each in session.unconfirmed[:count])
        del session.unconfirmed[:count]
        session.size -= size
        self._size -= size
