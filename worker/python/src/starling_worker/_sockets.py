"""This worker's sockets: their admission to a node, their rooms, and the packets that are addressed to one of them.

python-socketio's manager holds the room tables. A change of those tables and the frame that reports it happen under
one lock, so that the nodes see changes in the same order as the worker.
"""

import re
from collections.abc import Callable, Collection, Hashable
from concurrent.futures import Future
from threading import RLock
from typing import Any

from socketio.packet import CONNECT, CONNECT_ERROR, DISCONNECT

from . import _outgoing
from ._connection import Admission, Connection, Socket
from ._convert import encode, room_from_name, room_name
from ._errors import StarlingError
from ._incoming import Membership, Reply
from ._links import Links
from ._wire import Json, Target

_SOCKET_ID = re.compile(r"[A-Za-z0-9_-]{20}")


class Sockets:
    def __init__(self, server: Any, links: Links, lock: RLock) -> None:
        self.connections: dict[str, Connection] = {}
        self.lock = lock
        self._server = server
        self._links = links
        self._by_sid: dict[Hashable, Socket] = {}
        self._pending: set[Socket] = set()

    def find(self, sid: Hashable, namespace: str) -> Socket | None:
        socket = self._by_sid.get(sid)
        return socket if socket and socket.namespace == namespace else None

    def pending(self) -> Collection[Socket]:
        return self._pending

    def is_member(self, socket: Socket, room: Hashable) -> bool:
        return socket.sid in self._server.manager.rooms.get(socket.namespace, {}).get(room, ())

    def add(self, sid: str, namespace: str, eio_sid: str) -> None:
        connection = self.connections[eio_sid]
        socket = connection.sockets[namespace] = self._by_sid[sid] = Socket(sid, namespace, connection)
        self._pending.add(socket)

    def remove(self, sid: str, namespace: str) -> None:
        if socket := self.find(sid, namespace):
            del self._by_sid[sid], socket.connection.sockets[namespace]
            self._pending.discard(socket)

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
            if room == sid:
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
            if self.find(sid, namespace):
                return bool(self._server.manager.is_connected(sid, namespace))
            self._send_for_remote(sid, namespace, _outgoing.bulk_disconnect)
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

    def join_with_history(self, sid: str, namespace: str, room: str, query: Json) -> "Future[Reply]":
        with self.lock:
            socket = self.find(sid, namespace)
            if socket is None:
                raise StarlingError("not_connected", f"{sid!r} is not connected to {namespace} on this worker")
            if not self._links.has_history(room):
                raise StarlingError("no_history", f"room {room!r} does not match the nodes' workers.history")
            link, conn = socket.connection.link, socket.connection.conn
            if link.failure:
                raise StarlingError("not_connected", f"the link to the node of {sid!r} has ended")
            if socket.admission is Admission.PENDING:
                self._admit(socket, Admission.EARLY)
            was_member = self.is_member(socket, room)
            self._server.manager.basic_enter_room(sid, namespace, room)

            def undo_if_failed(done: "Future[Reply]") -> None:
                if done.exception() and not was_member and self.find(sid, namespace):
                    self.leave_room(sid, namespace, room)

            reply = self._links.requests.call(link, lambda n: _outgoing.join_history(n, conn, namespace, room, query))
            reply.add_done_callback(undo_if_failed)
            return reply

    def _send_for_remote(self, sid: object, namespace: str, frame: Callable[[Target], bytes]) -> None:
        """A frame addresses another worker's socket by its room, so any other name would select a whole room."""
        if isinstance(sid, str) and _SOCKET_ID.fullmatch(sid):
            self._links.send_all(frame(Target(namespace, [sid])))

    def _admit(self, socket: Socket, admission: Admission) -> None:
        if socket.admission is Admission.PENDING:
            rooms = [room_name(room) for room in dict.fromkeys(socket.early_rooms) if self.is_member(socket, room)]
            connect = encode(self._server.packet_class(CONNECT, {"sid": socket.sid}, namespace=socket.namespace))
            socket.connection.link.send(_outgoing.admit(socket.connection.conn, socket.namespace, rooms, connect))
            socket.early_rooms.clear()
            self._pending.discard(socket)
        socket.admission = admission
