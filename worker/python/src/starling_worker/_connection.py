"""The worker's state of a client connection and of its sockets."""

from collections import deque
from collections.abc import Hashable
from dataclasses import dataclass, field
from enum import Enum, auto

from ._incoming import Closed, Data, Disconnected, Open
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


@dataclass(eq=False, slots=True)
class Connection:
    """The application receives the frames in `inbox` one at a time; `running` is set while a job does that."""

    link: Link
    conn: int
    eio_sid: str
    upgraded: bool
    closing: bool = False
    running: bool = False
    inbox: deque[Open | Data | Disconnected | Closed] = field(default_factory=deque)
    sockets: dict[str, Socket] = field(default_factory=dict)
