"""Stores the sessions of a process that exits in its signal handler, with the events that no handler has received.

A client writes events until it learns that its transport has closed. The exiting process calls no more handlers, so the
worker that recovers a session handles its events.
"""

import logging

from socketio.packet import BINARY_EVENT, DISCONNECT, EVENT

from .._link.link import Link
from .._session.connection import Connection, Socket
from .._session.sockets import Sockets
from .._wire import state
from .._wire.fields import Packet
from .._wire.incoming import Closed, Data, Disconnected

log = logging.getLogger("starling_worker")


class Exit:
    """The caller holds the worker's lock."""

    def __init__(self, sockets: Sockets) -> None:
        self._sockets = sockets
        self._pending: dict[Socket, list[Packet]] = {}
        for connection in sockets.connections.values():
            self._pending |= {each: [] for each in connection.sockets.values() if each.recoverable and not each.parked}
            while connection.inbox:
                self.receive(connection, connection.inbox.popleft())
            if connection.is_ending:
                self._store(connection)

    def awaits(self, link: Link) -> bool:
        """Whether the link's node has yet to close a connection with a session."""
        return any(socket.connection.link is link for socket in self._pending)

    def receive(self, connection: Connection, frame: object) -> None:
        match frame:
            case Data(packet=packet):
                kind, socket = packet.text[:1], connection.sockets.get(_namespace_of(packet.text))
                if kind == str(DISCONNECT):
                    self._end(socket)
                elif socket in self._pending and kind in (str(EVENT), str(BINARY_EVENT)):
                    self._pending[socket].append(packet)
            case Disconnected():
                self._end(connection.sockets.get(frame.namespace))
            case Closed(reason="parse error"):
                for socket in connection.sockets.values():
                    self._end(socket)
            case Closed():
                self._store(connection)

    def _store(self, connection: Connection) -> None:
        for socket in connection.sockets.values():
            if (packets := self._pending.pop(socket, None)) is None:
                continue
            saved = self._sockets.sessions.encode(socket)
            try:
                if saved and packets:
                    saved = state.encode(state.decode(saved) | {"input": [tuple(each) for each in packets]})
            except ValueError as error:
                log.warning("The last events of a client are lost, because its session cannot hold them: %s", error)
            self._sockets.recovery.park(socket, saved)

    def _end(self, socket: Socket | None) -> None:
        if socket and self._pending.pop(socket, None) is not None:
            self._sockets.recovery.park(socket, b"")


def saved_input(saved: bytes) -> list[Packet]:
    """The events that an exiting process has stored with a session."""
    return [Packet(*each) for each in state.decode(saved).get("input", ())]


def _namespace_of(text: str) -> str:
    rest = text[1:].lstrip("0123456789").removeprefix("-")
    return rest.partition(",")[0] if rest.startswith("/") else "/"
