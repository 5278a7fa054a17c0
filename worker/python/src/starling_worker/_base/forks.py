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
    """Keeps a forked child from reading this socket, by replacing the child's copy with one that never has input.

    This applies to forks during the `with` block.
    """
    _sockets.add(stream)
    try:
        yield
    finally:
        _sockets.discard(stream)


def spawn(target: Callable[..., None], *args: object) -> threading.Thread:
    """Starts a daemon thread.

    Under gevent or Eventlet the thread is a greenlet, which survives `fork`. In the child it blocks for ever once
    `target` ends.
    """
    pid = os.getpid()

    def run() -> None:
        try:
            target(*args)
        finally:
            # In a forked child, `target` ends when it tries to take the worker's lock. Block the greenlet then, because
            # ending it would raise an error in `threading`.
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
