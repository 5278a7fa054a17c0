"""The port of the application's pages. Under `starling run` the node takes over a port that the application fixes."""

import _socket
import contextlib
import json
import os
import socket
from collections.abc import Iterable
from typing import Any

# The id of the application's process, which its descendants inherit.
OWNER = "STARLING_WORKER_PID"
# The address that the application has requested. The child of a reloader inherits it with the listening socket.
_REQUESTED = "STARLING_REQUESTED_ADDRESS"
_LOOPBACK = {"": "127.0.0.1", "0.0.0.0": "127.0.0.1", "::": "::1"}


def local_address(port: int) -> tuple[str, int]:
    return _LOOPBACK.get(_host(), _host()), port


def is_open(port: int) -> bool:
    with contextlib.suppress(OSError), socket.create_connection(local_address(port), 1):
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


def reachable(listeners: Iterable[Any]) -> int | None:
    """A port at which the nodes reach this command, and not also another version of it."""
    for listener in listeners:
        address = listener.getsockname()
        is_reachable = isinstance(address, tuple) and address[0] in (_host(), "0.0.0.0", "::")
        if is_reachable and not listener.getsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT):
            return int(address[1])
    return None


def can_move() -> bool:
    """An older supervisor would not listen in the application's place."""
    return all(os.environ.get(f"STARLING_{name}") for name in ("RUN", "RUN_REVISION", "HTTP_PORT"))


def is_held_by_node(port: object) -> bool:
    return can_move() and str(port) in map(os.environ.get, ("STARLING_RUN_OWN_PORT", "STARLING_RUN_NODE_PORT"))


def move(host: str | None, port: int) -> tuple[str, int] | None:
    """The supervisor's address for a server that requests another one, unless a server already listens there."""
    given = int(os.environ["STARLING_HTTP_PORT"])
    if port == given or is_open(given):
        return None
    os.environ[_REQUESTED] = json.dumps({"host": host, "port": port})
    return _host() or "127.0.0.1", given


def requested() -> object:
    """The address that `move` has replaced. Port 0 stands for none."""
    return json.loads(os.environ.get(_REQUESTED, '{"port": 0}'))


def _host() -> str:
    return os.environ.get("STARLING_HTTP_HOST", "").strip("[]")
