"""A fast path by which a link's reader passes an event straight to python-socketio, which starts the handler.

This saves the connection's own task or thread (its job), which would do nothing else.

Invariants:
- The reader runs no handler and never waits for one.
- The fast path is taken only while no handler of the connection is running.
- The connection's later frames are handled only after the event's handler has been started.
"""

import logging
from types import MethodType
from typing import Any

from .._session.connection import Connection
from .._session.sockets import Sockets
from .._wire.incoming import Data

log = logging.getLogger("starling_worker")

_EVENT = "2"
_LIBRARY_MODULES = ("socketio.server", "socketio.async_server")


def pass_event(server: Any, sockets: Sockets, connection: Connection, frame: Data) -> bool:
    """Passes an event straight to python-socketio, which starts its handler.

    Returns false, and does nothing, if the frame needs the connection's own task or thread. Call it without the
    worker's lock.
    """
    scope, text = connection.scope, frame.packet.text
    if connection.handlers or connection.closing or not text.startswith(_EVENT) or not sockets.gate.is_open(scope):
        return False
    if not _only_starts_handlers(server) or connection.eio_sid in server._binary_packet:
        return False
    # The thread that handled the connection's previous frames may still be inside the connection's `Context`, which
    # only one thread can enter at a time.
    if not scope.lock.acquire(blocking=False):
        return False
    try:
        scope.context.run(_handle, server, connection.eio_sid, text)
    except Exception:
        log.exception("A handler raised an exception")
    finally:
        scope.lock.release()
    return True


def _only_starts_handlers(server: Any) -> bool:
    """Whether python-socketio only starts an event's handler, and never waits.

    A subclass or a tracing agent can replace the methods below with code that waits.
    """
    for method in (server._handle_eio_message, server._handle_event):
        # Identify the method's module by its globals, because `functools.wraps` copies `__module__` to a wrapper.
        names = getattr(method.__func__, "__globals__", {}) if type(method) is MethodType else {}
        if names.get("__name__") not in _LIBRARY_MODULES:
            return False
    return bool(server.async_handlers)


def _handle(server: Any, eio_sid: str, text: str) -> None:
    coroutine = server._handle_eio_message(eio_sid, text)
    if coroutine is not None:
        for _ in coroutine.__await__():
            raise RuntimeError("python-socketio waited before it started the handler of an event")
