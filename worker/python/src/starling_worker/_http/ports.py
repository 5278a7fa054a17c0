"""The port on which the application serves ordinary HTTP requests."""

import _socket
import contextlib
import os
import socket
from collections.abc import Iterable
from typing import Any

# The id of the application's process, which its descendants inherit.
OWNER = "STARLING_WORKER_PID"
HOST = "127.0.0.1"


def is_open(port: int) -> bool:
    with contextlib.suppress(OSError), socket.create_connection((HOST, port), 1):
        return True
    return False


def is_in_this_process(port: int) -> bool:
    try:
        descriptors = os.listdir("/dev/fd")
    except OSError:
        return True
    # Without this flag, a default timeout would make the inspected socket non-blocking.
    kind = socket.SOCK_STREAM | getattr(socket, "SOCK_NONBLOCK", 0)
    for descriptor in descriptors:
        with contextlib.suppress(OSError):
            view = _socket.socket(socket.AF_INET, kind, 0, int(descriptor))
            try:
                if port in numbers([view]):
                    return True
            finally:
                view.detach()
    return False


def numbers(listeners: Iterable[Any]) -> list[int]:
    return [address[1] for each in listeners if isinstance(address := each.getsockname(), tuple)]


def has_private() -> bool:
    """Whether the supervisor has given the command a private port, to which `_launch` moves its HTTP server."""
    return "STARLING_RUN" in os.environ and "STARLING_HTTP_PORT" in os.environ
