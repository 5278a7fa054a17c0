"""This worker's sockets: their admission to a node, their rooms, and the packets that are addressed to one of them.

python-socketio's manager holds the room tables. A change of those tables and the frame that reports it happen under one
lock, so that the nodes see changes in the same order as the worker.

A stand-in is a temporary connection, as for a trial run of the connect handler. Its socket is only in the manager's
tables, and is never admitted. All code but its own handlers treats its id as that of another worker's socket.
"""

import contextlib
from collections import OrderedDict
from collections.abc import Callable, Collection, Hashable, Iterator
from concurrent.futures import Future
from functools import partial
from typing import Any

from socketio.packet import CONNECT, CONNECT_ERROR, DISCONNECT

from .._base.errors import StarlingError
from .._base.lock import Lock
from .._link.links import Links
from .._link.requests import LINK_LOST, Until, new_future
from .._wire import outgoing
from .._wire.convert import (
    encode,
    has_one_name,
    is_socket_id,
    room_from_name,
    room_name,
)
from .._wire.fields import ONLY_SOCKETS, Json, Target
from .._wire.history import UNCONFIRMED_JOIN, Joined, parse_joined, position_of
from .._wire.incoming import Membership, Reply
from .connection import Admission, Connection, Socket, current_stand_in, released_sids
from .gate import Gate
from .late_joins import LateJoins
from .recovery import Recovery
from .reports import Reports
from .sessions import Sessions

_MAX_RELEASED = 100_000


class Sockets:
    def __init__(self, server: Any, links: Links, lock: Lock) -> None:
        self.connections: dict[str, Connection] = {}
        self.lock = lock
        self.is_stopping = False
        """Whether the process gets its stop signal while it has its sockets."""
        self.gate = Gate(lock)
        self.late_joins = LateJoins(links.rules)
        self.reports = Reports(links)
        self.sessions = Sessions(server, self.reports)
        self.recovery = Recovery(links, self.reports)
        self._server = server
        self._links = links
        self._by_sid: dict[Hashable, Socket] = {}
        self._stand_ins: dict[tuple[Hashable, str], Socket] = {}
        self._pending: set[Socket] = set()
        self._leaving: dict[tuple[Hashable, str], Connection] = {}
        # The ids of the sockets that have moved away, each with whether that was for a routing key.
        self._released: OrderedDict[Hashable, bool] = OrderedDict()
        self._has_aliases = False

    def find(self, sid: Hashable, namespace: str) -> Socket | None:
        socket = self._by_sid.get(sid)
        return socket if socket and socket.namespace == namespace else None

    def find_own(self, sid: Hashable, namespace: str) -> Socket | None:
        """As `find`, but also finds a temporary socket if the caller is one of that socket's own handlers.

        A temporary socket exists only to run handlers, as in a test of whether the connect handler accepts a client.
        """
        return self._own_stand_in(sid, namespace) or self.find(sid, namespace)

    def check_namespace(self, sid: Hashable, namespace: str) -> None:
        if (socket := self._by_sid.get(sid)) and socket.namespace != namespace:
            raise StarlingError("not_connected", f"{sid!r} is not in {namespace}: pass namespace={socket.namespace!r}")

    def is_taken(self, sid: str, namespace: str) -> bool:
        """Whether a socket in python-socketio's manager, including a temporary one, already has this id."""
        return (sid, namespace) in self._stand_ins or self.find(sid, namespace) is not None

    def was_released(self, sid: Hashable) -> bool:
        return sid in self._released

    def end_release(self, socket: Socket) -> None:
        self._leaving.pop((socket.sid, socket.namespace), None)

    def pending(self) -> Collection[Socket]:
        return self._pending

    def is_member(self, socket: Socket, room: Hashable) -> bool:
        return socket.sid in self._server.manager.rooms.get(socket.namespace, {}).get(room, ())

    def nodes_know(self, room: Hashable) -> bool:
        """Whether the nodes, which know a room only by a string, select the same sockets here as python-socketio."""
        return room is None or isinstance(room, str) or (has_one_name(room) and not self._has_aliases)

    def add(self, sid: str, namespace: str, eio_sid: str) -> None:
        connection = self.connections[eio_sid]
        socket = connection.sockets[namespace] = Socket(sid, namespace, connection)
        if connection.stand_in:
            self._stand_ins[sid, namespace] = socket
        else:
            self._by_sid[sid], socket.recoverable = socket, connection.next_recoverable
            self._pending.add(socket)
            self._released.pop(sid, None)
        if socket.restoring:
            socket.restored_rooms.update(socket.restoring.rooms)
            for name in socket.restoring.rooms:
                # python-socketio refuses to add a socket to the room of another socket.
                with contextlib.suppress(ValueError):
                    self.enter_room(sid, namespace, room_from_name(name))

    def remove(self, sid: str, namespace: str) -> None:
        if socket := self._stand_ins.pop((sid, namespace), None):
            del socket.connection.sockets[namespace]
        elif socket := self.find(sid, namespace):
            self.end_session(sid, namespace)
            self.recovery.forget(socket)
            del self._by_sid[sid], socket.connection.sockets[namespace]
            self._pending.discard(socket)
            if socket.connection.released:
                self._leaving[sid, namespace] = socket.connection
                self._released[sid] = socket.connection.has_left_for_key
                if len(self._released) > _MAX_RELEASED:
                    self._released.popitem(last=False)

    def park(self, connection: Connection) -> None:
        """Sends the nodes the sessions of an ended connection, so that its client can recover them."""
        for socket in connection.sockets.values():
            if socket.recoverable and not socket.parked:
                self.recovery.park(socket, self.sessions.encode(socket))

    def end_session(self, sid: str, namespace: str) -> None:
        """Prevents the recovery of a socket that the client or the application disconnects."""
        if socket := self.find(sid, namespace):
            self.recovery.park(socket, b"")

    def handover(self, sid: str, namespace: str) -> int | None:
        with self.lock:
            socket = self.find_own(sid, namespace)
            holds = dict(socket.connection.holds if socket else ())
            hold = holds.get(namespace) or holds.get("")
            return hold.number if hold else None

    def send_packet(self, eio_sid: str, packet: Any) -> None:
        """Replaces `Server._send_packet`."""
        encoded = encode(packet)
        with self.lock:
            connection = self.connections.get(eio_sid)
            if connection is None or connection.stand_in:
                return
            socket = connection.sockets.get(packet.namespace or "/")
            if socket and socket.declined:
                return
            if socket and packet.packet_type == CONNECT:
                # `admit` makes the node send a recovering socket its missed events. So for such a socket it is called
                # only after the connect handler has accepted the client, even with `always_connect`.
                if not (socket.restoring and socket.restoring.recovers):
                    self.admit(socket)
            elif socket and packet.packet_type in (CONNECT_ERROR, DISCONNECT):
                self._dismiss(socket, packet)
            else:
                connection.link.send(outgoing.write(connection.conn, encoded))

    def admit(self, socket: Socket) -> None:
        """Completes the admission of a socket that the server has accepted."""
        self._admit(socket, Admission.DONE)
        socket.connection.environ_size = len(self._server.environ.get(socket.connection.eio_sid, ()))
        self.sessions.save(socket.connection)

    def admit_early(self, socket: Socket) -> None:
        """Admits a socket whose connect handler is still running."""
        if socket.admission is Admission.PENDING:
            self._admit(socket, Admission.EARLY)

    def send_identity(self, socket: Socket) -> None:
        connection = socket.connection
        if socket.identity:
            connection.link.send_change(outgoing.identify(connection.conn, socket.namespace, *socket.identity))

    def enter_room(self, sid: str, namespace: str, room: Hashable) -> None:
        with self.lock:
            self._has_aliases |= not has_one_name(room)
            socket = self.find_own(sid, namespace)
            if socket is None:
                self._send_for_remote(sid, namespace, lambda to: outgoing.bulk_join(to, room_name(room)))
                return
            self._server.manager.basic_enter_room(sid, namespace, room)
            if socket.admission is Admission.PENDING:
                socket.early_rooms.append(room)
            elif room is not None:
                self.late_joins.announce(socket, room_name(room))
                self.recovery.change_room(socket, room_name(room), joins=True)

    def leave_room(self, sid: str, namespace: str, room: Hashable) -> None:
        with self.lock:
            self._has_aliases |= not has_one_name(room)
            socket, is_old = self.find_own(sid, namespace), sid in released_sids.get()
            is_needless = socket is not None and not self.is_member(socket, room)
            # Do not leave if the caller is the disconnect handler of a socket that has since been resumed or recovered
            # here, because the id now belongs to the new socket.
            if socket and not (is_old and self._server.manager.is_connected(sid, namespace)):
                self._server.manager.basic_leave_room(sid, namespace, room)
            # On the node a socket stays in its own room: `skip_sid` and other workers address it by that room.
            if room == sid or is_old:
                return
            if socket is None:
                self._send_for_remote(sid, namespace, lambda to: outgoing.bulk_leave(to, room_name(room)))
            elif socket.admission is not Admission.PENDING:
                self.recovery.change_room(socket, room_name(room), joins=False, is_needless=is_needless)

    @contextlib.contextmanager
    def applying(self, sid: str, namespace: str) -> "Iterator[Future[None] | None]":
        """Yields a future that completes when the node has applied a socket's joins and leaves, is silent or is gone.

        Yields None if there is nothing to wait for.
        """
        with self.lock:
            socket, applied = self.find(sid, namespace), None
            if socket and socket.admission is not Admission.PENDING and not socket.parked:
                applied = self._sync(socket)
        with self.gate.changing_rooms(socket.connection.scope) if socket and applied else contextlib.nullcontext():
            yield applied

    def close_room(self, room: Hashable, namespace: str) -> None:
        with self.lock:
            self._server.manager.basic_close_room(room, namespace)
            for name in map(room_name, room if isinstance(room, (list, tuple)) else [room]):
                self._links.send_change(outgoing.bulk_leave(Target(namespace, [name]), name))

    def can_disconnect(self, sid: str, namespace: str) -> bool:
        """Whether the server must disconnect the socket itself. The nodes disconnect a socket of another worker."""
        with self.lock:
            # A task that disconnects a client which has not joined in time knows nothing of its join in another worker.
            if sid in released_sids.get() or self._released.get(sid):
                return False
            if stand_in := self._own_stand_in(sid, namespace):
                stand_in.kicked = True
                return False
            socket = self.find(sid, namespace)
            if socket and socket.parked:
                self._send_for_remote(sid, namespace, outgoing.bulk_disconnect)
            if socket is None and (leaving := self._leaving.get((sid, namespace))):
                # The socket is moving to another worker, but until `RELEASED` is sent only this worker can disconnect
                # it.
                self.send_packet(leaving.eio_sid, self._server.packet_class(DISCONNECT, namespace=namespace))
            elif socket is None:
                self._send_for_remote(sid, namespace, outgoing.bulk_disconnect)
            elif self._server.manager.is_connected(sid, namespace):
                return True
            elif socket.restoring:
                # Defer the disconnect, because python-socketio cannot disconnect a socket during its connect handler.
                socket.kicked = True
            elif socket.connection.released:
                self.send_packet(socket.connection.eio_sid, self._server.packet_class(DISCONNECT, namespace=namespace))
            return False

    def apply(self, connection: Connection, change: Membership) -> None:
        """Records a join or leave that another worker or the HTTP API has made on the node."""
        connection.link.send(outgoing.seen(connection.conn))
        socket = connection.sockets.get(change.namespace)
        if socket is None:
            return
        manager = self._server.manager
        for room in map(room_from_name, change.rooms):
            if not change.joined:
                manager.basic_leave_room(socket.sid, socket.namespace, room)
                continue
            try:
                manager.basic_enter_room(socket.sid, socket.namespace, room)
            except ValueError:
                # Undo the join on the node, because python-socketio refuses to add a socket to another socket's room.
                self.recovery.change_room(socket, room_name(room), joins=False)

    def join_with_history(self, sid: str, namespace: str, room: str, query: Json, positions: bool) -> "Future[Joined]":
        joined: Future[Joined] = new_future()
        with self.lock:
            socket = self.find_own(sid, namespace)
            if socket is None or socket.declined:
                raise StarlingError("not_connected", f"{sid!r} is not connected to {namespace} on this worker")
            if not self._links.rules.has_history(room_name(room)):
                raise StarlingError("no_history", f"room {room!r} does not match the nodes' workers.history")
            link = socket.connection.link
            if socket.connection.stand_in:
                self._server.manager.basic_enter_room(sid, namespace, room)
                read = partial(outgoing.read, namespace=namespace, room=room_name(room), query={"last": 1})
                self._links.call_history(read).add_done_callback(lambda page: joined.set_result(position_of(page)))
                return joined
            if link.failure or socket.parked:
                joined.set_result(UNCONFIRMED_JOIN)
                return joined
            # Request no old events for a room that the socket was restored with, because it has missed none.
            query = ({"last": 0} if room_name(room) in socket.restored_rooms else query) | (
                {"positions": True} if positions else {}
            )
            self.admit_early(socket)
            if room_name(room) in socket.restored_rooms and socket.recoverable and socket.recoverable.in_transit:
                # Delay this join until the node has confirmed the recovered socket, which it may have closed already.
                # A session cannot be recovered again if the worker has sent a join that the node has not applied.
                def on_sync(_: object) -> None:
                    with self.lock:
                        is_connected = self.find(sid, namespace) is socket and not socket.connection.is_ending
                        if is_connected and room_name(room) in socket.restored_rooms:
                            self._request_history(socket, room, query, joined)
                        else:
                            joined.set_result(UNCONFIRMED_JOIN)

                self._links.requests.call(link, outgoing.sync).add_done_callback(on_sync)
            else:
                self._request_history(socket, room, query, joined)
            return joined

    def _request_history(self, socket: Socket, room: str, query: Json, joined: "Future[Joined]") -> None:
        sid, namespace, connection = socket.sid, socket.namespace, socket.connection
        was_member = self.is_member(socket, room)
        self._server.manager.basic_enter_room(sid, namespace, room)

        def on_reply(outcome: Reply | StarlingError) -> None:
            if isinstance(outcome, Reply):
                joined.set_result(parse_joined(outcome))
            elif outcome.code == LINK_LOST:
                # A node that was only paused still performs the join. Otherwise the socket is disconnected.
                joined.set_result(UNCONFIRMED_JOIN)
            else:
                if not was_member and self.find(sid, namespace):
                    self.leave_room(sid, namespace, room)
                joined.set_exception(outcome)

        request = self._links.requests.next_id()
        frame = outgoing.join_history(request, connection.conn, namespace, room_name(room), query)
        self._links.requests.send(connection.link, request, frame, on_reply, Until.SILENCE)
        self.recovery.count_change(socket)

    def _sync(self, socket: Socket) -> "Future[None] | None":
        connection, link = socket.connection, socket.connection.link
        if connection.is_ending or connection.released:
            return None
        applied: Future[None] = new_future()

        def end(_: object) -> None:
            if link.silent:
                # The node is silent, so the caller continues before it has confirmed the join. Keep another worker's
                # later bulk leave or disconnect from overtaking that join.
                self._links.share_removal(link, socket.namespace, socket.sid)
            applied.set_result(None)

        if link.silent:
            end(None)
            return None
        request = self._links.requests.next_id()
        self._links.requests.send(link, request, outgoing.sync_connection(request, connection.conn), end, Until.SILENCE)
        return applied

    def _own_stand_in(self, sid: Hashable, namespace: str) -> Socket | None:
        socket = self._stand_ins.get((sid, namespace))
        return socket if socket and socket.connection is current_stand_in.get() else None

    def _dismiss(self, socket: Socket, packet: Any) -> None:
        """Sends a refusal or a DISCONNECT packet."""
        connection, frame, packet_class = socket.connection, socket.restoring, self._server.packet_class
        is_refusal, is_pending = (
            packet.packet_type == CONNECT_ERROR or packet.data,
            socket.admission is Admission.PENDING,
        )
        if not is_pending and (frame and not frame.recovers if is_refusal else self.is_stopping):
            # Close the connection so that the client reconnects, which it would not do after a DISCONNECT packet. A
            # refused client's credentials may only have expired, and a stopping process has a successor.
            connection.link.send_change(outgoing.close(connection.conn))
            return
        if frame and frame.recovers and is_pending:
            # Send a refusal, because a recovering client has not received CONNECT yet, even with `always_connect`.
            reason = packet.data or {"message": "Connection rejected by server"}
            packet = packet_class(CONNECT_ERROR, reason, namespace=socket.namespace)
        elif packet.packet_type == CONNECT_ERROR and socket.admission is Admission.EARLY:
            # The client is already connected, so the refusal becomes a disconnect, as with `always_connect`.
            packet = packet_class(DISCONNECT, namespace=socket.namespace)
        self.recovery.refused(socket)
        connection.link.send_change(outgoing.write(connection.conn, encode(packet)))
        if not is_pending:
            self._links.share_removal(connection.link, socket.namespace, socket.sid)

    def _send_for_remote(self, sid: str, namespace: str, frame: Callable[[Target], bytes]) -> None:
        if is_socket_id(sid):
            self._links.send_change(frame(Target(namespace, [sid], types=ONLY_SOCKETS)))

    def _admit(self, socket: Socket, admission: Admission) -> None:
        was_pending, socket.admission = socket.admission is Admission.PENDING, admission
        if not was_pending:
            return
        connection, session = socket.connection, socket.recoverable
        rooms = [room_name(room) for room in dict.fromkeys(socket.early_rooms) if self.is_member(socket, room)]
        ids = {"sid": socket.sid} | ({"pid": session.pid} if session and session.pid else {})
        connect = encode(self._server.packet_class(CONNECT, ids, namespace=socket.namespace))
        flags = outgoing.RECOVERABLE if session else 0
        if not socket.restoring:
            for name in (None, *rooms):
                self.late_joins.announce(socket, name)
        connection.link.send_change(outgoing.admit(connection.conn, socket.namespace, flags, rooms, connect))
        if socket.restoring and socket.identity is None:
            socket.identity = connection.saved_identity
        self.send_identity(socket)
        socket.early_rooms.clear()
        self._pending.discard(socket)
        self.recovery.admitted(socket)
        early, socket.early_events = socket.early_events, ()
        for name, packet in early:
            if name is not None and name not in rooms:
                self.recovery.write(socket, packet)
        later, socket.later_events = socket.later_events, ()
        for waiting, packet in later:
            if waiting:
                connection.link.send(outgoing.write_broadcast(connection.conn, packet, waiting))
            else:
                self.recovery.write(socket, packet, has_ack=waiting is None)
