"""The worker's state of a client connection and of its sockets."""

import threading
from collections import deque
from collections.abc import Hashable
from contextvars import ContextVar
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any

from ._incoming import Closed, Data, Disconnected, Open, Release, Restore
from ._link import Link


class Admission(Enum):
    PENDING = auto()
    """The connect handler is running, and the node does not have the socket yet."""
    EARLY = auto()
    """The connect handler is running, and a history join has admitted the socket."""
    DONE = auto()


@dataclass(eq=False, slots=True)
class Socket:
    sid: str
    namespace: str
    connection: "Connection"
    admission: Admission = Admission.PENDING
    early_rooms: list[Hashable] = field(default_factory=list)
    restored_rooms: set[str] = field(default_factory=set)
    """The rooms that the socket was resumed with and has not left since."""
    state: bytes | None = None
    """What the last `SAVE` contained."""
    kicked: bool = False
    """The application disconnected the socket while it was being resumed."""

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
    closing: bool = False
    running: bool = False
    inbox: deque[Open | Data | Restore | Disconnected | Closed] = field(default_factory=deque)
    sockets: dict[str, Socket] = field(default_factory=dict)
    sessions: dict[str, Any] = field(default_factory=dict)
    handlers: int = 0
    """The number of event handlers that run outside the job. Only a worker with `resume` counts them."""
    restoring: Restore | None = None
    """Set while the connect handler of a resumed socket runs."""
    last_handler: threading.Event | None = None
    """The newest handler thread sets this when it finishes."""
    resumed: bool = False
    extra_turns: int = 0
    """How often an event has waited for the previous handler beyond the usual head start."""
    release: tuple[Release, float] | None = None
    """The `RELEASE` that has no reply yet, and the time of its arrival."""
    released: bool = False


# The sockets whose disconnect handlers run in this context although their clients stay connected.
released_sids: ContextVar[frozenset[str]] = ContextVar("released_sids", default=frozenset())
