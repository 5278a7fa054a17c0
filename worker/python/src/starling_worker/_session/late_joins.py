"""Announces the joins that get a replay, and reports when the handlers that could still undo them have finished.

The caller holds the worker's lock, except for `begin_handler`.
"""

import time
from collections.abc import Sequence

from .._wire import outgoing
from .._wire.fields import Packet
from .._wire.storage_rules import StorageRules
from .connection import Connection, Socket

# A handler may run for as long as its socket is connected, so one that is older than this is not waited for.
_HANDLER_SECONDS = 10
# The most events and bytes that wait for one socket's admission.
_EARLY_EVENTS = 1000
_EARLY_BYTES = 4 << 20


def announce_join(rules: StorageRules, socket: Socket, room: str | None) -> None:
    """Must precede the frame that makes the socket a member. The room None stands for the namespace."""
    connection, early = socket.connection, [packet for name, packet in socket.early_events if name == room]
    if early or (room != socket.sid and rules.replays(room)):
        connection.link.send(outgoing.await_replay(connection.conn, socket.namespace, room or "", early))
        connection.last_join = time.monotonic()
        _settle(connection)


def defer_event(socket: Socket, room: str | None, packet: Packet) -> bool:
    """Keeps a stored event for a socket in its connect handler, to follow its replay. Returns whether it did."""
    fits = not socket.restoring and _has_space(socket.early_events)
    if fits:
        socket.early_events = [*socket.early_events, (room, packet)]
    return fits


def defer_later_event(socket: Socket, packet: Packet, *, has_ack: bool) -> bool:
    """Keeps an event that would overtake those of `defer_event`. Returns whether it did."""
    fits = _has_space(socket.later_events)
    if fits:
        socket.later_events = [*socket.later_events, (has_ack, packet)]
    return fits


def _has_space(events: Sequence[tuple[object, Packet]]) -> bool:
    return len(events) < _EARLY_EVENTS and sum(packet.size for _, packet in events) < _EARLY_BYTES


def begin_handler(connection: Connection) -> float:
    """Returns the argument for `end_handler`."""
    connection.handler_starts.append(start := time.monotonic())
    return start


def end_handler(connection: Connection, start: float) -> None:
    connection.handler_starts.remove(start)
    _settle(connection)


def _settle(connection: Connection) -> None:
    joined = connection.last_join
    if joined is not None and not any(0 <= joined - start < _HANDLER_SECONDS for start in connection.handler_starts):
        connection.last_join = None
        connection.link.send(outgoing.settled(connection.conn))
