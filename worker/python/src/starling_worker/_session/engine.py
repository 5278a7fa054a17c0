"""Stands in for Engine.IO's socket, so that the server's sessions, `transport` and `eio.disconnect` keep working."""

from typing import Any

from .._base.errors import StarlingError
from .._wire import outgoing
from .connection import Connection
from .disconnects import end_connection
from .sockets import Sockets


class _EngineSocket:
    # Always false, because the worker itself removes this socket from `eio.sockets` when the connection has ended.
    closed = False
    # Always true, so that Engine.IO's service task skips this socket's heartbeat, which the node checks instead.
    closing = True

    def __init__(self, server: Any, connection: Connection, sockets: Sockets) -> None:
        self._server = server
        self._connection = connection
        self._lock = sockets.lock
        self._sockets = sockets

    @property
    def session(self) -> dict[str, Any]:
        self._sockets.sessions.touch(self._connection)
        return self._connection.sessions

    @session.setter
    def session(self, value: dict[str, Any]) -> None:
        self._sockets.sessions.touch(self._connection)
        self._connection.sessions = value

    @property
    def upgraded(self) -> bool:
        return self._connection.upgraded

    def send(self, _packet: object) -> None:
        raise StarlingError("unsupported", "a node carries only Socket.IO packets: use emit instead of eio.send")

    def _begin_close(self) -> bool:
        with self._lock:
            self._sockets.park(self._connection)
            was_closing, self._connection.closing = self._connection.closing, True
            return not was_closing

    def _close_transport(self) -> None:
        with self._lock:
            self._connection.link.send_change(outgoing.close(self._connection.conn))


class EngineSocket(_EngineSocket):
    def close(self, reason: str | None = None, **_: object) -> None:
        if self._begin_close():
            try:
                end_connection(self._server, self._connection.eio_sid, reason)
            finally:
                self._close_transport()


class AsyncEngineSocket(_EngineSocket):
    async def close(self, reason: str | None = None, **_: object) -> None:
        if self._begin_close():
            try:
                await end_connection(self._server, self._connection.eio_sid, reason)
            finally:
                self._close_transport()
