"""The arguments and results of `join`, `history`, `remove` and `replace`."""

from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any

from socketio.packet import EVENT

from .convert import arguments, check_namespace, encode, payload_of
from .fields import Json, Packet
from .incoming import Reply


@dataclass(frozen=True)
class Joined:
    """The room's position at the join, and the number of old events that the client received.

    `complete` is false if stored events could not be sent, or some after `since` are missing. It is also false, and
    `epoch` is empty, if the client's node did not reply.
    """

    epoch: str
    offset: int
    count: int
    complete: bool
    trimmed: bool = False
    """Whether the room has fewer events than `last` requested, and retention may have dropped older ones."""


@dataclass(frozen=True)
class StoredEvent:
    """An event of a room. `time` is in seconds since the Unix epoch."""

    offset: int
    time: float
    event: str
    args: tuple[Any, ...]


@dataclass(frozen=True)
class History:
    """Events of a room, oldest first.

    `more` is true if the room has further events (older ones, for `before`), and `gap` if it no longer has all events
    after `since`.
    """

    epoch: str
    events: tuple[StoredEvent, ...]
    more: bool
    gap: bool
    trimmed: bool = False
    """Whether the room has fewer events than `last` requested, and retention may have dropped older ones."""


UNCONFIRMED_JOIN = Joined("", 0, 0, complete=False)


def query(
    last: int | None, since: int | None, epoch: str | None, limit: int | None = None, before: int | None = None
) -> Json:
    """Validates the arguments, because a node ends a link that carries a malformed frame."""
    for name, value, bits in (("last", last, 32), ("since", since, 53), ("before", before, 53), ("limit", limit, 32)):
        if value is not None and (type(value) is not int or not 0 <= value < 2**bits):
            raise ValueError(f"{name} must be an integer from 0 to {2**bits - 1}")
    starts = {
        name: value for name, value in (("last", last), ("since", since), ("before", before)) if value is not None
    }
    if len(starts) == 1:
        if last is not None and epoch is None and limit is None:
            return starts
        if last is None and isinstance(epoch, str) and epoch.isascii():
            return {**starts, "epoch": epoch} | ({} if limit is None else {"limit": limit})
    raise ValueError("pass either last, or since and epoch, or (to history) before and epoch")


def check_position(namespace: str, epoch: str, offset: int) -> None:
    if type(offset) is not int or not 0 <= offset < 2**53 or not isinstance(epoch, str) or not epoch.isascii():
        raise ValueError("pass the epoch and the offset of a stored event")
    check_namespace(namespace)


def replacement(packet_class: Any, namespace: str, event: str, data: object) -> Packet:
    return encode(packet_class(EVENT, namespace=namespace, data=payload_of(event, data)))


def parse_joined(reply: Reply) -> Joined:
    result = reply.result
    return Joined(result["epoch"], result["offset"], result["count"], result["complete"], "trimmed" in result)


def position_of(page: "Future[Reply]") -> Joined:
    """Builds the result of a join that sends no old events. `page` is the reply to a read of the room's last event."""
    if page.exception():
        return UNCONFIRMED_JOIN
    reply = page.result()
    return Joined(reply.result["epoch"], reply.events[-1][0] if reply.events else 0, 0, complete=True)


def parse_history(reply: Reply, packet_class: Any) -> History:
    events = []
    for offset, time_ms, packet in reply.events:
        event, *args = arguments(packet_class, packet)
        events.append(StoredEvent(offset, time_ms / 1000, event, tuple(args)))
    result = reply.result
    return History(result["epoch"], tuple(events), result["more"], bool(result.get("gap")), "trimmed" in result)
