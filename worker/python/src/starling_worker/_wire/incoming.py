"""The frames that a node sends to a worker."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from .._base.errors import ProtocolError
from .fields import Json, Packet, Reader


class Welcome(NamedTuple):
    details: Json


class Cluster(NamedTuple):
    details: Json


class Open(NamedTuple):
    conn: int
    request: Json


class Data(NamedTuple):
    """A client's packet, from a `DATA` frame or, if the node has reserved a socket id for it, an `ENTER` frame.

    `cost` is the flow-control credit to return to the node once the packet is handled.
    """

    conn: int
    reserved_sid: str | None
    packet: Packet
    cost: int


class Restore(NamedTuple):
    conn: int
    namespace: str
    sid: str
    claim: int
    rooms: tuple[str, ...]
    state: bytes
    packet: Packet

    @property
    def recovers(self) -> bool:
        """Whether the client has reconnected.

        If not, it has stayed connected, and is moving here from another worker.
        """
        return self.claim > 0


class Verify(NamedTuple):
    """Requests the user of a client that wants to recover the session `sid` with other credentials."""

    conn: int
    namespace: str
    sid: str
    packet: Packet


class Status(NamedTuple):
    event: int
    user: str
    online: bool


class Release(NamedTuple):
    conn: int
    timeout_ms: int
    optional: bool
    for_key: bool = False
    """Whether the connection moves to the worker of a routing key."""


class LeftBehind(NamedTuple):
    conn: int
    names: Sequence[str]


class Moved(NamedTuple):
    """The outcome of a connection's move to another worker. `ended` has the namespaces that no worker has admitted."""

    conn: int
    pending: bool
    ended: tuple[str, ...]
    reason: str


class Evict(NamedTuple):
    request: int
    namespace: str
    sid: str
    claim: int


class Claim(NamedTuple):
    """A connection claims a `workers.route_by` key. `namespace` is empty if the key applies to all its sockets."""

    conn: int
    key: str
    namespace: str


class Unclaim(NamedTuple):
    conn: int
    key: str


class Vacate(NamedTuple):
    request: int
    key: str
    may_keep: bool = False
    """True for a `LOCATE` frame: the worker keeps the routing key if a node has granted it that key.

    False for `VACATE`: the worker replies only once it no longer holds the key.
    """


class Grant(NamedTuple):
    key: str
    number: int


class Pong(NamedTuple):
    conn: int


class Upgraded(NamedTuple):
    conn: int


class Closed(NamedTuple):
    conn: int
    reason: str


class Cause(NamedTuple):
    """Why the node is about to close a connection."""

    conn: int
    cause: str


class Removals(NamedTuple):
    latest: tuple[tuple[int, int], ...]
    """For each other worker or emitter, its id and the sequence number of its last bulk join, leave or disconnect."""


class InterestChange(NamedTuple):
    added: tuple[int, ...]
    removed: tuple[int, ...]


class Membership(NamedTuple):
    """A `JOINED` or `LEFT` frame: the node has changed a socket's rooms."""

    conn: int
    namespace: str
    rooms: tuple[str, ...]
    joined: bool


class Disconnected(NamedTuple):
    conn: int
    namespace: str


class Reply(NamedTuple):
    """A node's response to a request: `REPLY`, or `HISTORY`, whose events are each an offset, a time and a packet."""

    request: int
    result: Json
    events: tuple[tuple[int, int, Packet], ...] = ()


class Ack(NamedTuple):
    request: int
    packet: Packet


class Error(NamedTuple):
    message: str


class Probe(NamedTuple):
    """A request for an immediate reply. The node times it to measure the worker's queueing delay."""


class Dialed(NamedTuple):
    link: int
    revision: int


class FromOne(NamedTuple):
    link: int
    frames: bytes


class Silence(NamedTuple):
    link: int
    silent: bool


class Ended(NamedTuple):
    link: int
    cause: int
    message: str


# The frames that this instance's node sends about a link that it tunnels to another node.
Envelope = Dialed | FromOne | Silence | Ended
ConnectionFrame = (
    Open
    | Data
    | Restore
    | Verify
    | Release
    | LeftBehind
    | Moved
    | Pong
    | Upgraded
    | Cause
    | Closed
    | Membership
    | Disconnected
)
KeyFrame = Claim | Unclaim | Vacate | Grant
LinkFrame = Welcome | Cluster | Reply | Ack | Error | InterestChange | Evict | Status | Probe | Removals
Frame = LinkFrame | Envelope | KeyFrame | ConnectionFrame


def _enter(fields: Reader, length: int) -> Data:
    conn, _namespace, sid = fields.u64(), fields.text(), fields.text()
    return Data(conn, sid, fields.packet(), length)


_DECODERS: dict[int, Callable[[Reader, int], Frame]] = {
    1: lambda r, _: Welcome(r.document()),
    2: lambda r, _: Cluster(r.document()),
    3: lambda r, _: Open(r.u64(), r.document()),
    4: _enter,
    5: lambda r, length: Data(r.u64(), None, r.packet(), length),
    6: lambda r, _: Upgraded(r.u64()),
    7: lambda r, _: Pong(r.u64()),
    8: lambda r, _: Closed(r.u64(), r.text()),
    9: lambda r, _: Membership(r.u64(), r.text(), r.items(r.text), joined=True),
    10: lambda r, _: Membership(r.u64(), r.text(), r.items(r.text), joined=False),
    11: lambda r, _: Disconnected(r.u64(), r.text()),
    13: lambda r, _: Reply(r.u32(), r.document()),
    14: lambda r, _: Ack(r.u32(), r.packet()),
    15: lambda r, _: Reply(r.u32(), r.document(), r.items(lambda: (r.u64(), r.u64(), r.packet()))),
    18: lambda r, _: Error(r.text()),
    19: lambda r, _: Restore(r.u64(), r.text(), r.text(), r.u64(), r.items(r.text), r.blob(), r.packet()),
    20: lambda r, _: Release(r.u64(), r.u32(), bool(r.u8())),
    21: lambda r, _: Evict(r.u32(), r.text(), r.text(), r.u64()),
    22: lambda r, _: Moved(r.u64(), bool(r.u8()), r.items(r.text), r.text()),
    23: lambda r, _: Claim(r.u64(), r.text(), r.text()),
    24: lambda r, _: Vacate(r.u32(), r.text()),
    26: lambda r, _: Vacate(r.u32(), r.text(), may_keep=True),
    25: lambda r, _: Grant(r.text(), r.u64()),
    27: lambda r, _: Verify(r.u64(), r.text(), r.text(), r.packet()),
    28: lambda r, _: Status(r.u64(), r.text(), bool(r.u8())),
    31: lambda r, _: Cause(r.u64(), r.text()),
    32: lambda r, _: InterestChange(r.items(r.u32), r.items(r.u32)),
    41: lambda r, _: Dialed(r.u32(), r.u32()),
    42: lambda r, _: FromOne(r.u32(), r.blob()),
    43: lambda r, _: Silence(r.u32(), bool(r.u8())),
    44: lambda r, _: Ended(r.u32(), r.u8(), r.text()),
    46: lambda _, __: Probe(),
    50: lambda r, _: Removals(r.items(lambda: (r.u64(), r.u64()))),
    51: lambda r, _: Release(r.u64(), r.u32(), optional=False, for_key=True),
    52: lambda r, _: Unclaim(r.u64(), r.text()),
    53: lambda r, _: LeftBehind(r.u64(), r.items(r.text)),
}

# RELAYED, ADMITTED and DROPPED serve features that python-socketio does not have. PING only keeps the link alive.
_IGNORED = frozenset({12, 16, 17, 45})


def decode(body: bytes) -> Frame | None:
    """Decodes a frame's kind and fields. Returns None for a frame that needs no action."""
    fields = Reader(body)
    kind = fields.u8()
    if kind in _IGNORED:
        return None
    if kind not in _DECODERS:
        raise ProtocolError(f"a frame has the unknown kind {kind}")
    frame = _DECODERS[kind](fields, len(body))
    fields.finish()
    return frame
