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
    """The connect handler is still running, but the node already has the socket.

    The handler has needed that, to join a room with its history or to query the members of a room.
    """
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
    """The secret id with which the client recovers.

    None for a resumed socket, whose client gets no new CONNECT packet.
    """
    last: int = 0
    """The sequence number of the last `EMIT` frame for this socket."""
    last_at_pong: int = 0
    changes: int = 0
    """The number of joins and leaves that were sent to the socket's node."""
    early: list[tuple[Packet, bool]] = field(default_factory=list)
    """The events for a new socket that wait for its admission, each with whether it requests an ack."""
    unconfirmed: list[Emitted] = field(default_factory=list)
    size: int = 0
    """The total size in bytes of `early` and `unconfirmed`."""
    in_transit: bool = False
    """Whether the node has yet to confirm the `ADMIT` frame of a recovered socket.

    Until it does, the connection may have closed before the node received that frame.
    """
    parked: bool = False
    """The socket has disconnected, and its client can recover the session."""


class Snapshot(NamedTuple):
    """A connection that was released to another worker, as it was before its disconnect handlers ran."""

    environ: dict[str, Any]
    sessions: dict[str, Any]
    sockets: dict[str, tuple[str, list[Hashable]]]
    """Each socket's id and rooms, by namespace."""
    parks: list[Callable[[], None]]
    """Functions that store each socket's session for recovery.

    They run if the connection ends before its node has learned that this worker has released it for a move.
    """


class Scope:
    """The context variables of one connection, with a lock, because two threads cannot be in one context at once."""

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
    """The broadcasts that reached the socket during its connect handler, each with its room.

    They are held back, and sent after the replay of that room's stored events.
    """
    later_events: Sequence[tuple[Sequence[str] | None, Packet]] = ()
    """The events that wait for the socket's admission, so that they do not overtake the broadcasts in `early_events`.

    Each is paired with those of its rooms that had a waiting broadcast, or with None if it requests an ack.
    """
    restored_rooms: set[str] = field(default_factory=set)
    """The rooms that the socket was restored with and has not left since."""
    state: bytes | None = None
    """The session state that was last sent to the node in `SAVE`."""
    first_values: dict[tuple[str, str], bytes | None] | None = None
    """The encoded entries of its sessions after the connect handler, if it may move to the worker of a routing key."""
    kicked: bool = False
    """The application disconnected the socket while it was being restored."""
    recoverable: Recoverable | None = None
    identity: Identity | None = None
    """The user from `identify`, or None if that was never called.

    A resumed or recovered socket gets the user from its saved state when it is admitted.
    """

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
    """One client's Engine.IO connection.

    The application receives the frames in `inbox` one at a time; `running` is set while a task or thread does that.
    """

    link: Link
    conn: int
    eio_sid: str
    upgraded: bool
    stand_in: bool = False
    """Whether this is a temporary connection without sockets on the node.

    It exists to run handlers: the connect handler, to find the user of a client that wants to recover a session, or the
    disconnect handlers of a socket that has ended while it was moving to another worker.
    """
    scope: Scope = field(default_factory=Scope)
    has_cause: bool = False
    """Whether the node has announced why it is about to close the connection (`CAUSE`)."""
    ended: bool = False
    """Whether the node has closed the connection. The inbox can still have earlier frames."""
    closing: bool = False
    running: bool = False
    inbox: deque[Queued] = field(default_factory=deque)
    sockets: dict[str, Socket] = field(default_factory=dict)
    sessions: dict[str, Any] = field(default_factory=dict)
    handlers: int = 0
    """The number of this connection's event handlers that are running in tasks or threads of their own."""
    last_start: float = 0
    """When the newest event handler with its own task or thread was started."""
    handler_starts: list[float] = field(default_factory=list)
    """The start time of each running handler of this connection."""
    last_join: float | None = None
    """When a socket last joined a room whose stored events are replayed to it.

    None once the worker has reported (`SETTLED`) that the joining handlers have finished, so the replay can begin.
    """
    awaits_save: bool = False
    """Whether to save the session when the running handlers end, because of a join, a leave or an emit."""
    restoring: Restore | None = None
    """Set while the connect handler of a resumed or recovered socket runs."""
    assigned: list[list[Any]] | None = None
    """What events have assigned on the previous worker, while a socket that has moved for a routing key connects."""
    left_behind: Sequence[str] = ()
    """The keys and rooms that have stayed with that worker."""
    saved_identity: Identity | None = None
    """The user in the saved state of the socket that is being resumed or recovered."""
    declined: bool = False
    """Whether the connect handler has identified another user than the saved one, so the client must not recover."""
    next_recoverable: Recoverable | None = None
    """The recovery state for the socket that the current CONNECT packet creates."""
    cookie_session: CookieSession | None = None
    unchecked: Json | None = None
    """The handshake request of a connection that has moved here, until it has been checked.

    The check waits for the first socket's saved state, which shows whether the middleware must run again.
    """
    additions: str | None = None
    """What HTTP middleware has changed in the request, if that can be saved."""
    environ_size: int = 0
    """The number of entries in the environ after the last connect handler."""
    added_entries: frozenset[str] = frozenset()
    """The names of the environ entries that event handlers have added, on this worker or an earlier one."""
    holds: Sequence[tuple[str, Hold]] = ()
    """The `workers.route_by` keys that the connection has claimed, each with its namespace, or with "" for all."""
    last_handler: threading.Event | None = None
    """The newest handler thread sets this when it finishes."""
    resumed: bool = False
    extra_turns: int = 0
    """The total number of short waits for the previous handler, beyond the usual limit before each handler's thread.

    Only a connection that has moved here from another worker may exceed that limit.
    """
    release: tuple[Release, float] | None = None
    """The node's unanswered request to release the connection to another worker, and the time of its arrival."""
    released: bool = False
    has_left_for_key: bool = False
    """Whether it was released for a move to the worker of a routing key."""
    snapshot: Snapshot | None = None
    unplaced: bool = False
    """Whether the connection was released for a move, and no other worker can take it yet."""

    @property
    def is_ending(self) -> bool:
        return bool(self.has_cause or self.ended or self.link.failure)


# The sockets whose disconnect handlers run in this context, although their sessions will be resumed or recovered.
released_sids: ContextVar[frozenset[str]] = ContextVar("released_sids", default=frozenset())
# The socket whose connect handler runs in this context.
connecting_sid: ContextVar[str | None] = ContextVar("connecting_sid", default=None)
# The temporary connection (see `Connection.stand_in`) whose handlers run in this context.
current_stand_in: ContextVar[Connection | None] = ContextVar("current_stand_in", default=None)
