"""The port of the application's pages. Under `starling run` the node takes over a port that the application fixes."""

import _socket
import contextlib
import functools
import json
import os
import socket
import sys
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


def are_own() -> bool:
    """Whether the application keeps its addresses, as under `starling start`."""
    has_setting = "own_ports" in os.environ.get("STARLING_RUN_SETTINGS", "").split(",")
    return has_setting and "STARLING_RUN" in os.environ and "STARLING_HTTP_PORT" in os.environ


def can_move() -> bool:
    """An older supervisor would not listen in the application's place. With `own_ports`, `_launch` moves ports."""
    return not are_own() and all(os.environ.get(f"STARLING_{name}") for name in ("RUN", "RUN_REVISION", "HTTP_PORT"))


def is_held_by_node(port: object) -> bool:
    return can_move() and str(port) in map(os.environ.get, ("STARLING_RUN_OWN_PORT", "STARLING_RUN_NODE_PORT"))


def move(host: str | None, port: int) -> tuple[str, int] | None:
    """The supervisor's address for a server that requests another one, unless a server already listens there."""
    given = int(os.environ["STARLING_HTTP_PORT"])
    if port == given or is_open(given):
        return None
    os.environ[_REQUESTED] = json.dumps({"host": host, "port": port})
    return _host() or "127.0.0.1", given


@functools.cache
def warn_if_published(host: str | None) -> None:
    """`host` is the one on which the application would listen as a stock server."""
    node_host = os.environ.get("STARLING_RUN_NODE_HOST")
    if _is_loopback(host) and node_host and not _is_loopback(node_host):
        print(
            f"StarlingWarning: The application listens only on {host}, but `starling run` publishes it on {node_host}. "
            "To keep it private, use `starling start`, or set server.listen to a loopback address",
            file=sys.stderr,
        )


def _is_loopback(host: str | None) -> bool:
    return host in ("localhost", "::1") or str(host).startswith("127.")


def requested() -> object:
    """The address that `move` has replaced. Port 0 stands for none."""
    return json.loads(os.environ.get(_REQUESTED, '{"port": 0}'))


def _host() -> str:
    return os.environ.get("STARLING_HTTP_HOST", "").strip("[]")
