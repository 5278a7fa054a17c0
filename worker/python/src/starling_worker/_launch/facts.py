"""What a process reports to the supervisor about an HTTP server, and the reply.

See `node/src/app/supervisor/control.md`.
"""

import os
from importlib import import_module
from typing import Literal, NamedTuple


class Facts(NamedTuple):
    library: str | None
    ports: list[int]
    pid: int
    port_variable: int | None
    is_in_thread: bool
    hooks: Literal["installed", "unsupported"] = "installed"
    socket_io: Literal["absent", "hidden", "visible"] = "absent"
    obstacle: str | None = None
    further: str | None = None
    can_wait: bool = False
    is_beside_worker: bool = False
    has_siblings: bool = False
    follows_sibling: bool = False

    @classmethod
    def of(cls, library: str | None, ports: list[int]) -> "Facts":
        """Describes an HTTP server for the supervisor, including its process and the calling thread."""
        port = os.environ.get("PORT", "")
        # Compare by name, because Eventlet has a second object for the main thread.
        is_in_thread = import_module("threading").current_thread().name != "MainThread"
        return cls(
            library, ports, os.getpid(), int(port) if port.isdecimal() and int(port) < 65536 else None, is_in_thread
        )


class Verdict(NamedTuple):
    kind: str
    """The supervisor's decision about an HTTP server.

    `worker`: its Socket.IO server becomes a worker.
    `wait`: the node takes its address, and waits for the application to mount Socket.IO on it.
    `aside`: it listens at its own address.
    `test`: as `aside`, but it is sent a handshake to find out whether it leads to Socket.IO.
    `stock`: the application runs without Starling.
    """
    reason: str = ""
