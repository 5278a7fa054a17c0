"""This worker's sockets: their admission to a node, their rooms, and the packets that are addressed to one of them.

python-socketio's manager holds the room tables. A change of those tables and the frame that reports it happen under
one lock, so that the nodes see changes in the same order as the worker.
"""

import contextlib
from collections import OrderedDict
from collections.abc import Callable, Collection, Hashable
from concurrent.futures import Future
from typing import Any

from socketio.packet import CONNECT, CONNECT_ERROR, DISCONNECT

from . import _outgoing
from ._connection import Admission, Connection, Socket, released_sids
from ._convert import encode, is_socket_id, room_from_name, room_name
from ._errors import StarlingError
from ._history import UNCONFIRMED_JOIN, Joined, parse_joined, unsupported
from ._incoming import Membership, Reply
from ._links import Links
from ._lock import Lock
from ._requests import LINK_LOST, Until, new_future
from ._sessions import Sessions
from ._wire import Json, Target

_MAX_RELEASED = 100_000


class Sockets:
    def __init__(self, server: Any, links: Links, lock: Lock) -> None:
        self.connections: dict[str, Connection] = {}
        self.lock = lock
        self.sessions = Sessions(server)
        self._server = server
        self._links = links
        self._by_sid: dict[Hashable, Socket] = {}
        self._pending: set[Socket] = set()
        self._leaving: dict[tuple[Hashable, str], Connection] = {}
        self._released: OrderedDict[Hashable, None] = OrderedDict()

    def find(self, sid: Hashable, namespace: str) -> Socket | None:
        socket = self._by_sid.get(sid)
        return socket if socket and socket.namespace == namespace else None

    def was_released(self, sid: Hashable) -> bool:
        return sid in self._released

    def end_release(self, socket: Socket) -> None:
        self._leaving.pop((socket.sid, socket.namespace), None)

    def pending(self) -> Collection[Socket]:
        return self._pending

    def is_member(self, socket: Socket, room: Hashable) -> bool:
        return socket.sid in self._server.manager.rooms.get(socket.namespace, {}).get(room, ())

    def add(self, sid: str, namespace: str, eio_sid: str) -> None:
        connection = self.connections[eio_sid]
        socket = connection.sockets[namespace] = self._by_sid[sid] = Socket(sid, namespace, connection)
        self._pending.add(socket)
        self._released.pop(sid, None)
        if socket.restoring:
            socket.restored_rooms.update(socket.restoring.rooms)
            for name in socket.restoring.rooms:
                # python-socketio refuses to add a socket to the room of another socket.
                with contextlib.suppress(ValueError):
                    self.enter_room(sid, namespace, room_from_name(name))

    def remove(self, sid: str, namespace: str) -> None:
        if socket := self.find(sid, namespace):
            del self._by_sid[sid], socket.connection.sockets[namespace]
            self._pending.discard(socket)
            if socket.connection.released:
                self._leaving[sid, namespace] = socket.connection
                self._released[sid] = None
                if len(self._released) > _MAX_RELEASED:
                    self._released.popitem(last=False)

    def send_packet(self, eio_sid: str, packet: Any) -> None:
        """Replaces `Server._send_packet`."""
        encoded = encode(packet)
        with self.lock:
            connection = self.connections.get(eio_sid)
            if connection is None:
                return
            socket = connection.sockets.get(packet.namespace or "/")
            if socket and packet.packet_type == CONNECT:
                self._admit(socket, Admission.DONE)
                self.sessions.save(connection)
                return
            is_refusal = packet.packet_type == CONNECT_ERROR or (packet.packet_type == DISCONNECT and packet.data)
            if is_refusal and socket and socket.restoring and socket.admission is not Admission.PENDING:
                # The credentials may only have expired, and a client does not reconnect after a DISCONNECT packet.
                connection.link.send(_outgoing.close(connection.conn))
                return
            if socket and packet.packet_type == CONNECT_ERROR and socket.admission is Admission.EARLY:
                # The client is already connected, so the refusal becomes a disconnect, as with `always_connect`.
                encoded = encode(self._server.packet_class(DISCONNECT, namespace=socket.namespace))
            connection.link.send(_outgoing.write(connection.conn, encoded))

    def enter_room(self, sid: str, namespace: str, room: Hashable) -> None:
        with self.lock:
            socket = self.find(sid, namespace)
            if socket is None:
                self._send_for_remote(sid, namespace, lambda to: _outgoing.bulk_join(to, room_name(room)))
                return
            self._server.manager.basic_enter_room(sid, namespace, room)
            if socket.admission is Admission.PENDING:
                socket.early_rooms.append(room)
            elif room is not None:
                socket.connection.link.send(_outgoing.join(socket.connection.conn, namespace, room_name(room)))

    def leave_room(self, sid: str, namespace: str, room: Hashable) -> None:
        with self.lock:
            socket = self.find(sid, namespace)
            if socket:
                self._server.manager.basic_leave_room(sid, namespace, room)
            # On the node a socket stays in its own room: `skip_sid` and other workers address it by that room.
            if room == sid or sid in released_sids.get():
                return
            if socket is None:
                self._send_for_remote(sid, namespace, lambda to: _outgoing.bulk_leave(to, room_name(room)))
            elif socket.admission is not Admission.PENDING:
                socket.connection.link.send(_outgoing.leave(socket.connection.conn, namespace, room_name(room)))

    def close_room(self, room: Hashable, namespace: str) -> None:
        with self.lock:
            self._server.manager.basic_close_room(room, namespace)
            for name in map(room_name, room if isinstance(room, (list, tuple)) else [room]):
                self._links.send_all(_outgoing.bulk_leave(Target(namespace, [name]), name))

    def can_disconnect(self, sid: str, namespace: str) -> bool:
        """Whether the server must disconnect the socket itself. The nodes disconnect a socket of another worker."""
        with self.lock:
            if sid in released_sids.get():
                return False
            socket = self.find(sid, namespace)
            if socket is None and (leaving := self._leaving.get((sid, namespace))):
                # Until `RELEASED` the node leaves it to this worker to disconnect the socket.
                self.send_packet(leaving.eio_sid, self._server.packet_class(DISCONNECT, namespace=namespace))
            elif socket is None:
                self._send_for_remote(sid, namespace, _outgoing.bulk_disconnect)
            elif self._server.manager.is_connected(sid, namespace):
                return True
            elif socket.restoring:
                # python-socketio cannot disconnect a socket during its connect handler.
                socket.kicked = True
            elif socket.connection.released:
                self.send_packet(socket.connection.eio_sid, self._server.packet_class(DISCONNECT, namespace=namespace))
            return False

    def apply(self, connection: Connection, change: Membership) -> None:
        """Records a join or leave that another worker or the HTTP API has made on the node."""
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
                # python-socketio refuses to add a socket to the room of another socket.
                connection.link.send(_outgoing.leave(connection.conn, socket.namespace, room_name(room)))

    def join_with_history(self, sid: str, namespace: str, room: str, query: Json, positions: bool) -> "Future[Joined]":
        joined: Future[Joined] = new_future()
        with self.lock:
            socket = self.find(sid, namespace)
            if socket is None:
                raise StarlingError("not_connected", f"{sid!r} is not connected to {namespace} on this worker")
            if not self._links.has_history(room):
                raise StarlingError("no_history", f"room {room!r} does not match the nodes' workers.history")
            link, conn = socket.connection.link, socket.connection.conn
            if positions and link.revision == 1:
                raise unsupported("positions")
            if link.failure:
                joined.set_result(UNCONFIRMED_JOIN)
                return joined
            # A resumed socket has never left its rooms, so it already has their events.
            query = ({"last": 0} if room in socket.restored_rooms else query) | (
                {"positions": True} if positions else {}
            )
            if socket.admission is Admission.PENDING:
                self._admit(socket, Admission.EARLY)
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
            frame = _outgoing.join_history(request, conn, namespace, room, query)
            self._links.requests.send(link, request, frame, on_reply, Until.SILENCE)
            return joined

    def _send_for_remote(self, sid: str, namespace: str, frame: Callable[[Target], bytes]) -> None:
        """A frame addresses another worker's socket by its room, so any other name would select a whole room."""
        if is_socket_id(sid):
            self._links.send_all(frame(Target(namespace, [sid])))

    def _admit(self, socket: Socket, admission: Admission) -> None:
        if socket.admission is Admission.PENDING:
            rooms = [room_name(room) for room in dict.fromkeys(socket.early_rooms) if self.is_member(socket, room)]
            connect = encode(self._server.packet_class(CONNECT, {"sid": socket.sid}, namespace=socket.namespace))
            socket.connection.link.send(_outgoing.admit(socket.connection.conn, socket.namespace, rooms, connect))
            socket.early_rooms.clear()
            self._pending.discard(socket)
        socket.admission = admission
