"""Turns `emit` into frames: a write for a socket of this worker, and otherwise one broadcast for each node."""

from collections.abc import Callable, Hashable, Sequence
from typing import Any

from socketio.packet import EVENT

from .._link.links import Links
from .._session.begun import current_handler
from .._session.connection import Socket
from .._session.late_joins import defer_event, defer_later_event
from .._session.sockets import Sockets
from .._wire import outgoing
from .._wire.convert import (
    arguments,
    as_list,
    encode,
    is_socket_id,
    payload_of,
    room_name,
)
from .._wire.fields import SKIPS_SOCKETS, Packet, Target

Callback = Callable[..., object]


def _first_call_only(callback: Callback) -> Callback:
    unused = [callback]

    def call(*args: object) -> object:
        try:
            first = unused.pop()
        except IndexError:
            return None
        return first(*args)

    return call


def _names(room: Any) -> list[str]:
    return [] if room is None else [room_name(each) for each in as_list(room)]


def _is_held_in(socket: Socket, rooms: list[Hashable]) -> bool:
    """Whether the socket is being resumed or recovered, and the nodes list it as a member of one of `rooms`."""
    frame = socket.restoring
    return frame is not None and any(room in (None, frame.sid) or room_name(room) in frame.rooms for room in rooms)


class Emitter:
    def __init__(self, server: Any, links: Links, sockets: Sockets, acks_from_all: bool) -> None:
        self._acks_from_all = acks_from_all
        self._is_isolated = False
        self._server = server
        self._links = links
        self._sockets = sockets

    @property
    def is_isolated(self) -> bool:
        return self._is_isolated

    def isolate(self, is_on: bool) -> None:
        """Sets whether broadcasts reach only the clients of this process.

        A broadcast that the nodes store, for a room's history or replay, still reaches the clients of all processes.
        """
        self._is_isolated = is_on

    def emit(
        self,
        event: str,
        data: object,
        namespace: str | None = None,
        room: Any = None,
        skip_sid: Any = None,
        callback: Callback | None = None,
        to: Any = None,
        ignore_queue: bool = False,
    ) -> None:
        """Implements `Manager.emit`.

        Unless `acks_from_all` is set, a callback needs a room and runs only once, as with a message queue.
        """
        room = to or room
        if callback and not (ignore_queue or self._acks_from_all):
            if room is None:
                raise ValueError("Cannot use callback without a room set.")
            callback = _first_call_only(callback)
        is_local = ignore_queue or (self._is_isolated and callback is not None)
        self._send(event, data, namespace or "/", room, skip_sid, callback, is_local, follows_moves=True)

    def emit_locally(
        self,
        event: str,
        data: object,
        namespace: str | None = None,
        room: Any = None,
        skip_sid: Any = None,
        callback: Callback | None = None,
        to: Any = None,
        **_: object,
    ) -> None:
        """Emits to this process's clients only, for a message that the application's queue sends to all processes."""
        namespace, room = namespace or "/", to or room
        # Send even without local members if sessions are stored, because a disconnected session may be in the room.
        concerns_sessions = self._links.keeps_sessions and not is_socket_id(room)
        if concerns_sessions or self._has_members(namespace, room) or self._links.rules.retains(event):
            self._send(event, data, namespace, room, skip_sid, callback, is_local=True, follows_moves=False)

    def _has_members(self, namespace: str, room: Any) -> bool:
        table = self._server.manager.rooms.get(namespace, ())
        if isinstance(room, str):
            return room in table
        # Look up a room both as given and by its string name, because the manager may list a join by another process
        # under that name.
        return any(each in table or room_name(each) in table for each in as_list(room))

    def _send(
        self,
        event: str,
        data: object,
        namespace: str,
        room: Any,
        skip_sid: Any,
        callback: Callback | None,
        is_local: bool,
        follows_moves: bool,
    ) -> None:
        payload, rooms = payload_of(event, data), as_list(room)
        if not rooms:
            return
        skipped = [sid for sid in (skip_sid if isinstance(skip_sid, list) else [skip_sid]) if is_socket_id(sid)]
        packet = encode(self._server.packet_class(EVENT, namespace=namespace, data=payload))
        with self._sockets.lock:
            if follows_moves and len(rooms) == 1 and self._sockets.was_released(rooms[0]):
                is_local = False
            to_own_socket = len(rooms) == 1 and self._sockets.find(rooms[0], namespace) is not None
            if to_own_socket or (is_local and (callback or not all(map(self._sockets.nodes_know, rooms)))):
                self._write(self._members(namespace, room, skipped), payload, packet, callback)
                if not to_own_socket and self._links.rules.retains(event):
                    self._links.retain(Target(namespace, _names(room)), packet, is_value=False)
                return
            names = _names(room)
            is_for_all = not (callback or is_local) and all(self._is_sender(sid, namespace) for sid in skipped)
            for_replay = is_for_all and self._links.rules.is_for_replay(event, names)
            if self._sockets.pending():
                skipped += self._former_members(namespace, rooms)
                pending = self._pending_members(namespace, rooms, skipped)
                name, direct = names[0] if names else None, pending
                if not callback and len(names) <= 1:
                    direct = [each for each in pending if not defer_event(each, name, packet, is_stored=for_replay)]
                self._write(direct, payload, packet, callback, names or [""])
                # Exclude the sockets whose connect handler is still running, because they get the event directly. They
                # could get it twice otherwise: an event for a history room can reach their node after their admission.
                skipped += [socket.sid for socket in pending]
            is_certain = for_replay or all(self._sockets.find(sid, namespace) for sid in skipped)
            target = Target(namespace, names, skipped, "" if is_certain else SKIPS_SOCKETS)
            if callback:
                self._broadcast_with_ack(target, packet, callback)
            elif is_local or (self._is_isolated and not (for_replay or any(map(self._links.rules.has_history, names)))):
                self._links.send_local(outgoing.broadcast(target, outgoing.OWN_SOCKETS, packet), target.rooms)
            else:
                self._links.broadcast(target, packet, for_replay)
            if not for_replay and self._links.rules.retains(event):
                self._links.retain(target, packet, is_for_all)

    def _is_sender(self, sid: str, namespace: str) -> bool:
        """Whether `sid` is the socket whose handler is emitting.

        An event that skips any other socket is not stored for replay: that user has a new sid after a page reload, and
        would then receive it.
        """
        handler = current_handler.get()
        return handler is not None and self._server.manager.sid_from_eio_sid(handler.eio_sid, namespace) == sid

    def _members(self, namespace: str, room: object, skipped: list[str]) -> list[Socket]:
        sids = (sid for sid, _ in self._server.manager.get_participants(namespace, room) if sid not in skipped)
        return [socket for sid in sids if (socket := self._sockets.find(sid, namespace))]

    def _pending_members(self, namespace: str, rooms: list[Hashable], skipped: list[str]) -> list[Socket]:
        """The recipients whose connect handler is running. A broadcast misses them, because no node has them yet."""
        if rooms == [None] and hasattr(self._server.manager, "is_pre_connected"):
            # Versions of python-socketio with this method exclude connecting sockets from a broadcast to the namespace.
            return []
        candidates = (each for each in self._sockets.pending() if each.namespace == namespace)
        members = (each for each in candidates if any(self._sockets.is_member(each, room) for room in rooms))
        return [socket for socket in members if socket.sid not in skipped and not _is_held_in(socket, rooms)]

    def _former_members(self, namespace: str, rooms: list[Hashable]) -> list[str]:
        """The ids of resumed or recovered sockets whose connect handler is running and has left `rooms`.

        A broadcast must skip them, because their nodes still list them as members.
        """
        held = (each for each in self._sockets.pending() if each.namespace == namespace and _is_held_in(each, rooms))
        left = (each for each in held if each.restored_rooms.isdisjoint(map(room_name, rooms)))
        return [each.sid for each in left if not any(self._sockets.is_member(each, room) for room in rooms)]

    def _write(
        self,
        sockets: list[Socket],
        payload: list[object],
        packet: Packet,
        callback: Callback | None,
        rooms: Sequence[str] = (),
    ) -> None:
        for socket in sockets:
            if callback:
                ack_id = self._server.manager._generate_ack_id(socket.sid, callback)
                packet = encode(self._server.packet_class(EVENT, namespace=socket.namespace, data=payload, id=ack_id))
            if not (socket.early_events and defer_later_event(socket, packet, rooms, has_ack=callback is not None)):
                self._sockets.recovery.write(socket, packet, has_ack=callback is not None)

    def _broadcast_with_ack(self, target: Target, packet: Packet, callback: Callback) -> None:
        packet_class = self._server.packet_class
        self._links.broadcast_with_ack(
            target, packet, lambda ack: callback(*arguments(packet_class, ack)), self._acks_from_all
        )
