"""Keeps a forked child away from its parent's links.

A child's copy of a socket would keep the link open after the parent has crashed. Greenlets also survive `fork`, and
would read the parent's input.
"""

import contextlib
import os
import socket
import threading
from collections.abc import Callable, Iterator
from typing import Protocol


class _Socket(Protocol):
    def fileno(self) -> int: ...


_sockets: set[_Socket] = set()


@contextlib.contextmanager
def private(stream: _Socket) -> Iterator[None]:
    """Protects a socket during the block: in a forked child it is replaced with one that never has input."""
    _sockets.add(stream)
    try:
        yield
    finally:
        _sockets.discard(stream)


def spawn(target: Callable[..., None], *args: object) -> threading.Thread:
    """Starts a daemon thread.

    If it is a greenlet that survives `fork`, it blocks for ever in the child once `target` ends.
    """
    pid = os.getpid()

    def run() -> None:
        try:
            target(*args)
        finally:
            # In a forked child, a surviving greenlet fails at the worker's lock. Block it, because ending it would
            # raise an error in `threading`.
            if os.getpid() != pid:
                threading.Event().wait()

    thread = threading.Thread(target=run, name="starling-worker", daemon=True)
    thread.start()
    return thread


def _detach() -> None:
    while _sockets:
        stream = _sockets.pop()
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as idle:
            idle.setblocking(False)
            os.dup2(idle.fileno(), stream.fileno(), inheritable=False)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_detach)
