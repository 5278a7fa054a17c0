"""The worker's state of a client connection and of its sockets."""

import threading
from collections import deque
from collections.abc import Callable, Hashable, Sequence
from contextvars import Context, ContextVar, copy_context
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any, NamedTuple

from .._base.identity import Identity
from .._link.keys import Hold
from .._link.link import Link
from .._wire.fields import Json, Packet
from .._wire.incoming import (
    Closed,
    Data,
    Disconnected,
    Moved,
    Open,
    Release,
    Restore,
    Verify,
)
from .flask_session import CookieSession

Queued = Open | Data | Restore | Verify | Disconnected | Closed | Moved


class Admission(Enum):
    PENDING = auto()
    """The connect handler is running, and the node does not have the socket yet."""
    EARLY = auto()
    """The connect handler is running, and a history join or a query has admitted the socket."""
    DONE = auto()


class Emitted(NamedTuple):
    position: int
    previous: int
    packet: Packet


@dataclass(eq=False, slots=True)
class Recoverable:
    """The worker's part of a session that the nodes hold for recovery."""

    claim: int
    pid: str | None = field(repr=False)
    """The private id, which is a secret. A resumed socket has none, because its CONNECT packet is not written."""
    last: int = 0
    """The position of the last `EMIT`."""
    last_at_pong: int = 0
    changes: int = 0
    """The number of joins and leaves that were sent to the socket's node."""
    early: list[tuple[Packet, bool]] = field(default_factory=list)
    """The events for a new socket that wait for its admission, each with whether it requests an ack."""
    unconfirmed: list[Emitted] = field(default_factory=list)
    size: int = 0
    """The bytes in those two lists."""
    in_transit: bool = False
    """The `ADMIT` of a recovered socket may still cross the close of its connection."""
    parked: bool = False
    """The socket has disconnected, and its client can recover the session."""


class Snapshot(NamedTuple):
    """A released connection as it was before its disconnect handlers ran."""

    environ: dict[str, Any]
    sessions: dict[str, Any]
    sockets: dict[str, tuple[str, list[Hashable]]]
    """The id and the rooms, by namespace."""
    parks: list[Callable[[], None]]
    """Functions that send each socket's `PARK`. They run if the connection ends before the node reads the release."""


class Scope:
    """The context variables of one connection. Two threads cannot be in a context at once, so they take the lock."""

    __slots__ = ("context", "lock")

    def __init__(self) -> None:
        self.context: Context = copy_context()
        self.lock = threading.Lock()


@dataclass(eq=False, slots=True)
class Socket:
    sid: str
    namespace: str
    connection: "Connection"
    admission: Admission = Admission.PENDING
    early_rooms: list[Hashable] = field(default_factory=list)
    early_events: Sequence[tuple[str | None, Packet]] = ()
    """The broadcasts from before the socket's admission, each with its room. They are sent after that room's replay."""
    later_events: Sequence[tuple[Sequence[str] | None, Packet]] = ()
    """The other events since the first of `early_events`, which are sent after the admission.

    Each has the rooms whose early events it must not overtake, or None if it has an ack.
    """
    restored_rooms: set[str] = field(default_factory=set)
    """The rooms that the socket was restored with and has not left since."""
    state: bytes | None = None
    """What the last `SAVE` contained."""
    kicked: bool = False
    """The application disconnected the socket while it was being restored."""
    recoverable: Recoverable | None = None
    identity: Identity | None = None
    """None if it was never named. A restored socket gets its saved identity at its admission."""

    @property
    def declined(self) -> bool:
        return self.connection.declined and self.restoring is not None

    @property
    def parked(self) -> bool:
        return self.recoverable is not None and self.recoverable.parked

    @property
    def restoring(self) -> Restore | None:
        frame = self.connection.restoring
        return frame if frame and frame.namespace == self.namespace else None


@dataclass(eq=False, slots=True)
class Connection:
    """The application receives the frames in `inbox` one at a time; `running` is set while a job does that."""

    link: Link
    conn: int
    eio_sid: str
    upgraded: bool
    stand_in: bool = False
    """The node has no sockets for it here: it is a trial, or it runs the last disconnect handlers of a moved client."""
    scope: Scope = field(default_factory=Scope)
    has_cause: bool = False
    """The node has sent `CAUSE`, so it is about to close it."""
    ended: bool = False
    """The node has closed it. The inbox can still have earlier frames."""
    closing: bool = False
    running: bool = False
    inbox: deque[Queued] = field(default_factory=deque)
    sockets: dict[str, Socket] = field(default_factory=dict)
    sessions: dict[str, Any] = field(default_factory=dict)
    handlers: int = 0
    """The number of event handlers that run outside the job."""
    last_start: float = 0
    """When the newest of those was started."""
    handler_starts: list[float] = field(default_factory=list)
    """When each running handler was started, inside the job or outside."""
    last_join: float | None = None
    """When a join was last announced for a replay, until `SETTLED` is sent."""
    awaits_save: bool = False
    """Whether to save the session when the running handlers end, because of a join, a leave or an emit."""
    restoring: Restore | None = None
    """Set while the connect handler of a resumed or recovered socket runs."""
    saved_identity: Identity | None = None
    """The identity in the state of that socket."""
    declined: bool = False
    """That handler has named another user than the saved one, so the client must not get the session."""
    next_recoverable: Recoverable | None = None
    """The session of the socket that the current CONNECT packet creates."""
    cookie_session: CookieSession | None = None
    unchecked: Json | None = None
    """The handshake of a connection that has moved here, until its first socket shows whether middleware must run."""
    additions: str | None = None
    """What HTTP middleware has changed in the request, if that can be saved."""
    environ_size: int = 0
    """The number of entries in the environ after the last connect handler."""
    added_entries: frozenset[str] = frozenset()
    """The names of the environ entries that event handlers have added, on this worker or an earlier one."""
    holds: Sequence[tuple[str, Hold]] = ()
    """The keys of `workers.route_by` that it has claimed, each with its namespace, or with "" for all."""
    last_handler: threading.Event | None = None
    """The newest handler thread sets this when it finishes."""
    resumed: bool = False
    extra_turns: int = 0
    """How often an event has waited for the previous handler beyond the usual head start."""
    release: tuple[Release, float] | None = None
    """The `RELEASE` that has no reply yet, and the time of its arrival."""
    released: bool = False
    snapshot: Snapshot | None = None
    unplaced: bool = False
    """It has been released, and no worker can take it now."""

    @property
    def is_ending(self) -> bool:
        return bool(self.has_cause or self.ended or self.link.failure)


# The sockets whose disconnect handlers run in this context although their sessions go on.
released_sids: ContextVar[frozenset[str]] = ContextVar("released_sids", default=frozenset())
# The socket whose connect handler runs in this context.
connecting_sid: ContextVar[str | None] = ContextVar("connecting_sid", default=None)
# The stand-in connection whose handlers run in this context.
current_stand_in: ContextVar[Connection | None] = ContextVar("current_stand_in", default=None)
