"""The client managers that replace the server's own. They keep its room tables and route through the nodes."""

import asyncio
from collections.abc import Hashable
from typing import Any

import socketio

from ._convert import room_name
from ._emitter import Emitter
from ._sockets import Sockets


class _Manager(socketio.base_manager.BaseManager):  # type: ignore[misc]
    """Reports each socket that python-socketio creates or deletes."""

    def __init__(self, sockets: Sockets, emitter: Emitter) -> None:
        super().__init__()
        self._sockets = sockets
        self._emitter = emitter

    def basic_enter_room(self, sid: str, namespace: str, room: Hashable, eio_sid: str | None = None) -> None:
        with self._sockets.lock:
            super().basic_enter_room(sid, namespace, room, eio_sid=eio_sid)
            # The room None holds all sockets of a namespace.
            if room is None and eio_sid is not None:
                self._sockets.add(sid, namespace, eio_sid)

    def basic_leave_room(self, sid: str, namespace: str, room: Hashable) -> None:
        with self._sockets.lock:
            super().basic_leave_room(sid, namespace, room)
            socket = self._sockets.find(sid, namespace)
            if socket and (name := room_name(room)) in socket.restored_rooms:
                socket.restored_rooms.remove(name)
                # A room that is not a literal, such as a UUID, was restored under its name on the nodes.
                super().basic_leave_room(sid, namespace, name)

    def basic_disconnect(self, sid: str, namespace: str, **kwargs: Any) -> None:
        with self._sockets.lock:
            self._sockets.remove(sid, namespace)
            super().basic_disconnect(sid, namespace, **kwargs)

    def get_rooms(self, sid: str, namespace: str) -> list[Hashable]:
        with self._sockets.lock:
            return list(super().get_rooms(sid, namespace))


class Manager(_Manager, socketio.Manager):  # type: ignore[misc]
    def emit(self, *args: Any, **kwargs: Any) -> None:
        self._emitter.emit(*args, **kwargs)

    def enter_room(self, sid: str, namespace: str, room: Hashable, eio_sid: str | None = None) -> None:
        self._sockets.enter_room(sid, namespace, room)

    def leave_room(self, sid: str, namespace: str, room: Hashable) -> None:
        self._sockets.leave_room(sid, namespace, room)

    def close_room(self, room: Hashable, namespace: str | None = None) -> None:
        self._sockets.close_room(room, namespace or "/")

    def can_disconnect(self, sid: str, namespace: str) -> bool:
        return self._sockets.can_disconnect(sid, namespace)


class AsyncManager(_Manager, socketio.AsyncManager):  # type: ignore[misc]
    async def emit(self, *args: Any, **kwargs: Any) -> None:
        self._emitter.emit(*args, **kwargs)
        # The stock manager yields too. Otherwise a loop of emits would keep the links from writing.
        await asyncio.sleep(0)

    async def enter_room(self, sid: str, namespace: str, room: Hashable, eio_sid: str | None = None) -> None:
        self._sockets.enter_room(sid, namespace, room)

    async def leave_room(self, sid: str, namespace: str, room: Hashable) -> None:
        self._sockets.leave_room(sid, namespace, room)

    async def close_room(self, room: Hashable, namespace: str | None = None) -> None:
        self._sockets.close_room(room, namespace or "/")

    async def can_disconnect(self, sid: str, namespace: str) -> bool:
        return self._sockets.can_disconnect(sid, namespace)
