"""Notifies a socket's node of each join at which the node must replay the room's stored events to the socket.

The node delays the replay until this module reports that the handlers that could still undo the join have finished.

The caller holds the worker's lock, except for `begin_handler`.
"""

import time
from collections.abc import Sequence

from .._wire import outgoing
from .._wire.fields import Packet
from .._wire.storage_rules import StorageRules
from .begun import BEGUN_SECONDS, HANDLER_SECONDS, Handler, observe, recent_handler
from .connection import Connection, Socket

# The most events and bytes in each of the two queues that hold back a socket's events while its connect handler runs.
_EARLY_EVENTS = 1000
_EARLY_BYTES = 4 << 20


class LateJoins:
    def __init__(self, rules: StorageRules) -> None:
        self._rules = rules
        # The connections whose node delays the replay of a room's stored events until this worker sends `SETTLED`. Each
        # maps the handlers that joined a room to the time until which their tasks, timers and threads are awaited.
        self._unsettled: dict[Connection, dict[Handler, float]] = {}

    def announce(self, socket: Socket, room: str | None) -> None:
        """Notifies the node of a join at which it replays the room's stored events.

        Call it before sending the frame that makes the socket a member. The room None stands for the namespace.
        """
        connection, early = socket.connection, [packet for name, packet in socket.early_events if name == room]
        if not early and (room == socket.sid or not self._rules.replays(room)):
            return
        link, handler, now = connection.link, recent_handler(), time.monotonic()
        age = now - handler.start if handler and handler.eio_sid == connection.eio_sid else 0
        link.send(outgoing.await_replay(connection.conn, socket.namespace, room or "", early, int(age * 1000)))
        connection.last_join = now
        joiners = self._unsettled.setdefault(connection, {})
        if handler:
            joiners[handler] = now + BEGUN_SECONDS
        self._settle(connection)

    def begin_handler(self, connection: Connection) -> Handler:
        """Records a handler's start.

        The caller makes the result the `current_handler`, and passes it to `end_handler`.
        """
        if self._rules.has_replay:
            observe()
        handler = Handler(connection.eio_sid)
        connection.handler_starts.append(handler.start)
        return handler

    def end_handler(self, connection: Connection, handler: Handler) -> None:
        connection.handler_starts.remove(handler.start)
        if connection.last_join is not None:
            self._settle(connection)

    def tick(self) -> None:
        for connection in list(self._unsettled):
            self._settle(connection)

    def _settle(self, connection: Connection) -> None:
        joined, now = connection.last_join or 0, time.monotonic()
        if any(start <= joined and now - start < HANDLER_SECONDS for start in connection.handler_starts):
            return
        if not any(now < until and each.has_open_work() for each, until in self._unsettled[connection].items()):
            del self._unsettled[connection]
            connection.last_join = None
            connection.link.send(outgoing.settled(connection.conn))


def defer_event(socket: Socket, room: str | None, packet: Packet, *, is_stored: bool) -> bool:
    """Holds back a broadcast to a socket whose connect handler is running, so that it follows the room's replay.

    Returns whether it did. A broadcast that the nodes do not store is held back only behind a stored one of the same
    room, and only if it would overtake none of the socket's `later_events`.
    """
    follows = is_stored or (not socket.later_events and any(name == room for name, _ in socket.early_events))
    fits = follows and not socket.restoring and _has_space(socket.early_events)
    if fits:
        socket.early_events = [*socket.early_events, (room, packet)]
    return fits


def defer_later_event(socket: Socket, packet: Packet, rooms: Sequence[str], *, has_ack: bool) -> bool:
    """Holds back an event so that it does not overtake the broadcasts that wait for a socket's room replays.

    Returns whether it did. For a broadcast, `rooms` are its rooms, and the empty name stands for the namespace.
    """
    fits = _has_space(socket.later_events)
    if fits:
        waiting = {name or "" for name, _ in socket.early_events}.intersection(rooms)
        socket.later_events = [*socket.later_events, (None if has_ack else list(waiting), packet)]
    return fits


def _has_space(events: Sequence[tuple[object, Packet]]) -> bool:
    return len(events) < _EARLY_EVENTS and sum(packet.size for _, packet in events) < _EARLY_BYTES
