"""The frames that a worker sends to a node.

python-socketio has no volatile emits, so that flag is never set. Every `seq` field is zero, because only the nodes
store sessions for recovery.
"""

import struct
from collections.abc import Collection

from .fields import (
    Json,
    Packet,
    Target,
    blob,
    document,
    exceptions,
    frame,
    packet,
    target,
    text,
    texts,
    u8,
    u32,
    u64,
)

OWN_SOCKETS = 2
RECOVERABLE = 2
WITH_ROOMS = 2
SUBMIT = 4
RESUBMIT = 8
FOR_REPLAY = 16
# The type code of the `AFTER` frame, which lists the other workers' bulk operations that a node must apply first.
AFTER = 119
_WITH_HOME = 2
_ABORT = 1
_QUIET = 1
_WITH_STATE = 2
_BUSY = 4

PING = frame(86)
READY = frame(90)
# The layout of a whole frame with one `u64` field. It is precompiled because every broadcast needs two such frames.
_NUMBER = struct.Struct(">IBQ")
_REPORT = struct.Struct(">QBQQI")


def hello(details: Json) -> bytes:
    return frame(65, document(details | {"seen": True}))


def dial(link: int, node: int, max_buffer: int) -> bytes:
    return frame(114, u32(link), u32(node), u64(int(min(max_buffer, 1 << 53))))


def to_one(link: int, frames: bytes) -> bytes:
    return frame(115, u32(link), u8(0), u32(len(frames)), frames)


def to_all(frames: bytes, with_home: bool) -> bytes:
    return frame(116, u8(_WITH_HOME if with_home else 0), u32(len(frames)), frames)


def hang_up(link: int) -> bytes:
    return frame(117, u32(link), u8(_ABORT))


def profile(details: Json) -> bytes:
    return frame(111, document(details))


def accept(conn: int, headers: Collection[tuple[str, str]], findings: Json | None = None) -> bytes:
    return frame(66, u64(conn), document({"headers": headers} | ({"findings": findings} if findings else {})))


def refuse(conn: int, status: int, headers: Collection[tuple[str, str]], body: str) -> bytes:
    return frame(67, u64(conn), document({"status": status, "headers": headers, "body": body}))


def write(conn: int, message: Packet) -> bytes:
    return frame(68, u64(conn), u8(0), packet(message))


def write_broadcast(conn: int, message: Packet, rooms: Collection[str]) -> bytes:
    """Encodes a broadcast for one socket that has just joined `rooms`, as a `WRITE` frame.

    The node may be delaying those rooms' live events until it has replayed their stored ones. It delivers this message
    after the delayed events.
    """
    return frame(68, u64(conn), u8(WITH_ROOMS), packet(message), texts(rooms))


def admit(conn: int, namespace: str, flags: int, rooms: Collection[str], connect: Packet) -> bytes:
    return frame(69, u64(conn), text(namespace), u8(flags), texts(rooms), packet(connect))


def join(conn: int, namespace: str, room: str) -> bytes:
    return frame(70, u64(conn), text(namespace), texts([room]))


def leave(conn: int, namespace: str, room: str) -> bytes:
    return frame(71, u64(conn), text(namespace), texts([room]))


def close(conn: int) -> bytes:
    return frame(72, u64(conn))


def broadcast(to: Target, flags: int, message: Packet) -> bytes:
    return frame(73, target(to), u8(flags), u64(0), packet(message))


def broadcast_ack(request: int, timeout_ms: int, to: Target, message: Packet) -> bytes:
    return frame(74, u32(request), u32(timeout_ms), target(to), u8(0), packet(message))


def bulk_join(to: Target, room: str) -> bytes:
    return frame(75, target(to), u8(0), texts([room]))


def bulk_leave(to: Target, room: str) -> bytes:
    return frame(76, target(to), u8(0), texts([room]))


def leave_nothing(to: Target, flags: int) -> bytes:
    return frame(76, target(to), u8(flags), texts(()))


def after(removals: Collection[tuple[int, int]]) -> bytes:
    """Lists the bulk joins, leaves and disconnects that a node must apply before the next frames.

    The leading pair of zeros distinguishes this from an `AFTER` frame that a node has added.
    """
    return frame(AFTER, u32(len(removals) + 1), *(u64(sender) + u64(last) for sender, last in [(0, 0), *removals]))


def notice(position: int, to: Target) -> bytes:
    """Encodes the recipients of an operation that the resend backlog has dropped, as a `BULK_LEAVE` of no rooms."""
    return resent(position) + leave_nothing(to, 0)


def bulk_disconnect(to: Target) -> bytes:
    return frame(77, target(to), u8(0))


def publish(request: int, number: int, to: Target, flags: int, message: Packet) -> bytes:
    (room,) = to.rooms or [""]
    place = text(to.namespace) + text(room) + exceptions(to)
    return frame(78, u32(request), u64(number), place, u8(flags), u64(0), packet(message))


def join_history(request: int, conn: int, namespace: str, room: str, query: Json) -> bytes:
    return frame(79, u32(request), u64(conn), text(namespace), text(room), document(query))


def retain(to: Target, flags: int, message: Packet) -> bytes:
    return frame(125, target(to), u8(flags), packet(message))


def await_replay(conn: int, namespace: str, room: str, early: Collection[Packet], age_ms: int = 0) -> bytes:
    """Announces a join for which the node replays the room's stored events, once the joining handler has finished.

    The worker reports that with `SETTLED`. `age_ms` is how long the handler had run before the join. If it is above 0,
    the frame is `AWAIT_REPLAY_SINCE` instead of `AWAIT_REPLAY`.
    """
    fields = u64(conn), text(namespace), text(room), u32(len(early)), *map(packet, early)
    return frame(126, *fields, u32(age_ms)) if age_ms > 0 else frame(122, *fields)


def seen(conn: int) -> bytes:
    return frame(124, u64(conn))


def settled(conn: int) -> bytes:
    return frame(123, u64(conn))


def read(request: int, namespace: str, room: str, query: Json) -> bytes:
    return frame(80, u32(request), text(namespace), text(room), document(query))


def edit(request: int, namespace: str, room: str, epoch: str, offset: int, message: Packet | None) -> bytes:
    """Encodes `REPLACE` for a stored event, or `REMOVE` if `message` is None."""
    fields = u32(request), text(namespace), text(room), text(epoch), u64(offset)
    return frame(120, *fields) if message is None else frame(121, *fields, packet(message))


def sync(request: int) -> bytes:
    return frame(82, u32(request))


def sync_connection(request: int, conn: int) -> bytes:
    return frame(106, u32(request), u64(conn))


def credit(amount: int) -> bytes:
    return frame(84, u32(amount))


def stop(window_ms: int) -> bytes:
    return frame(85, u32(window_ms))


def save(conn: int, namespace: str, state: bytes) -> bytes:
    return frame(87, u64(conn), text(namespace), blob(state))


def departed(conn: int) -> bytes:
    return frame(128, u64(conn))


def released(conn: int, kept: bool) -> bytes:
    return frame(88, u64(conn), u8(kept))


def resumed(conn: int, namespace: str) -> bytes:
    return frame(89, u64(conn), text(namespace))


def position(value: int) -> bytes:
    return _NUMBER.pack(9, 91, value)


def resent(value: int) -> bytes:
    return _NUMBER.pack(9, 105, value)


def emit(conn: int, sid: str, previous: int, message: Packet) -> bytes:
    return frame(92, u64(conn), text(sid), u64(previous), packet(message))


def park(namespace: str, sid: str, claim: int, last: int, changes: int, state: bytes) -> bytes:
    return frame(93, text(namespace), text(sid), u64(claim), u64(last), u32(changes % 2**32), blob(state))


def report(sid: str, serial: int, quiet: bool, counts: tuple[int, int, int], state: bytes | None, busy: bool) -> bytes:
    """Encodes a session's state for its backup node. Unless `quiet` is set, it marks the backup as outdated instead.

    `counts` are the session's claim number (which rises each time that its client recovers it), its last emit's
    sequence number, and its number of room changes. Without `state`, the node keeps the previous state.
    """
    claim, last, changes = counts
    flags = (_QUIET if quiet else 0) | (0 if state is None else _WITH_STATE) | (_BUSY if busy else 0)
    return frame(113, text(sid), _REPORT.pack(serial, flags, claim, last, changes % 2**32), blob(state or b""))


def evicted(request: int) -> bytes:
    return frame(94, u32(request))


def tried(conn: int, namespace: str, accepted: bool) -> bytes:
    return frame(95, u64(conn), text(namespace), u8(accepted))


def claimed(conn: int, key: str, granted: bool) -> bytes:
    return frame(96, u64(conn), text(key), u8(granted))


def contested(request: int) -> bytes:
    return frame(127, u32(request))


def kept(request: int) -> bytes:
    return frame(98, u32(request))


def vacated(request: int, highest: int) -> bytes:
    return frame(97, u32(request), u64(highest))


def identify(conn: int, namespace: str, user: str, info: str) -> bytes:
    return frame(99, u64(conn), text(namespace), text(user), text(info))


def verified(conn: int, namespace: str, sid: str, user: str) -> bytes:
    return frame(100, u64(conn), text(namespace), text(sid), text(user))


def decline(conn: int, namespace: str) -> bytes:
    return frame(101, u64(conn), text(namespace))


def count(request: int, query: Json) -> bytes:
    return frame(102, u32(request), document(query))


def list_users(request: int, query: Json) -> bytes:
    return frame(103, u32(request), document(query))


def handled(request: int, event: int, user: str, succeeded: bool) -> bytes:
    return frame(104, u32(request), u64(event), text(user), u8(succeeded))


def timings(report: Json) -> bytes:
    return frame(107, document(report))
