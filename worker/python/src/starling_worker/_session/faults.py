"""Reports to a client's node the events that had no handler, and those whose handler has raised an exception.

A report has the exception's class and never its message, which can contain users' data.
"""

from collections import Counter, defaultdict
from typing import Any

from .._base.lock import Lock
from .._link.link import Link
from .._wire import outgoing
from .connection import Connection
from .sockets import Sockets

_NAME_LENGTH_MAX = 100
# The most names of unhandled events in one report. The limit is needed because clients choose these names.
_UNHANDLED_NAMES_MAX = 16
_OWN_EVENTS = ("connect", "disconnect")
_STOCK_PACKAGES = ("socketio.", "flask_socketio.")


def name_of(event: object) -> str:
    """The name under which an event is reported. It is empty for one that is long or not printable."""
    return event if isinstance(event, str) and len(event) <= _NAME_LENGTH_MAX and event.isprintable() else ""


def report_exception(lock: Lock, connection: Connection, event: str, error: Exception) -> None:
    if not lock.inherited:
        exception = {"error": name_of(type(error).__name__), "event": event, "conn": connection.conn}
        with lock:
            connection.link.send(outgoing.timings({"exception": exception}))


class Faults:
    """Reports failed and unhandled events to the nodes.

    `args` are the arguments of `Server._trigger_event` after the event, so they begin with the namespace and the sid.
    """

    def __init__(self, server: Any, sockets: Sockets) -> None:
        self._server = server
        self._sockets = sockets
        self._unhandled: defaultdict[Link, Counter[str]] = defaultdict(Counter)

    def note_exception(self, event: str, args: tuple[Any, ...], error: Exception) -> None:
        # Skip connect handlers, because the server catches some of their exceptions. `Steps.connect` reports the rest.
        if event != "connect" and (connection := self._connection(args)):
            report_exception(self._sockets.lock, connection, event, error)

    def note_unhandled(self, event: object, args: tuple[Any, ...]) -> None:
        if event in _OWN_EVENTS or not (connection := self._connection(args)):
            return
        with self._sockets.lock:
            counts, name = self._unhandled[connection.link], name_of(event)
            counts[name if name in counts or len(counts) < _UNHANDLED_NAMES_MAX else ""] += 1

    def is_ignored_by_class(self, event: object, args: tuple[Any, ...]) -> bool:
        """Whether a class-based namespace has no method for the event.

        The result of its `trigger_event` does not show this: it is `None`, which a handler may return too.
        """
        if not args or not isinstance(event, str):
            return False
        instance, _ = self._server._get_namespace_handler(args[0], ())
        return (
            instance is not None
            and not hasattr(instance, f"on_{event}")
            and str(getattr(instance.trigger_event, "__module__", "")).startswith(_STOCK_PACKAGES)
            and self._server._get_event_handler(event, args[0], ())[0] is None
        )

    def send_unhandled(self) -> None:
        """Reports the counts of events without a handler to the nodes. The caller must hold the worker's lock."""
        for link, counts in self._unhandled.items():
            link.send(outgoing.timings({"unhandled": [*counts.items()]}))
        self._unhandled.clear()

    def _connection(self, args: tuple[Any, ...]) -> Connection | None:
        match args:
            case (str(namespace), str(sid), *_) if not self._sockets.lock.inherited:
                socket = self._sockets.find(sid, namespace)
                return socket.connection if socket else None
        return None
