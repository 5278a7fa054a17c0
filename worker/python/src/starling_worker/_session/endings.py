"""The connections that have ended while their handlers still run.

The worker keeps their `workers.route_by` keys meanwhile, and `close` waits for them.
"""

import time

from .._link.keys import Keys
from .._link.link import Link
from .connection import Connection

# The longest wait for the handlers of an ended connection, since one can run for ever. It counts from the start of the
# last handler that got its own task or thread, and from the connection's end for other handlers.
_HANDLER_SECONDS = 10


class Endings:
    def __init__(self, keys: Keys) -> None:
        self._keys = keys
        self._ended: dict[tuple[Link, int], tuple[Connection, float]] = {}

    def __bool__(self) -> bool:
        return bool(self._ended)

    def has(self, link: Link, conn: int) -> bool:
        return (link, conn) in self._ended

    def add(self, connection: Connection) -> None:
        """Records an ended connection.

        Its task or thread must be running or about to start, and calls `check` at its end.
        """
        self._ended.setdefault((connection.link, connection.conn), (connection, time.monotonic()))

    def check(self, connection: Connection) -> None:
        name = connection.link, connection.conn
        if name not in self._ended:
            return
        oldest = time.monotonic() - _HANDLER_SECONDS
        has_job = connection.running and self._ended[name][1] > oldest
        if not has_job and not (connection.handlers and connection.last_start > oldest):
            del self._ended[name]
            self._keys.release(*name)

    def tick(self) -> None:
        for connection, _ in list(self._ended.values()):
            self.check(connection)
