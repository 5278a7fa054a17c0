"""The client managers of a worker. They keep python-socketio's room tables, and send through the nodes.

`Manager` reaches the clients of all workers, and `LocalManager` only those of this process. The module `adapter` also
binds the methods of `Manager` to a `LocalManager`, so they use neither `super()` nor state other than `_parts`.
"""

import asyncio
from collections.abc import Callable, Hashable
from concurrent import futures
from contextlib import AbstractContextManager, nullcontext
from typing import Any, NamedTuple, TypeVar

import socketio

from .._base.loop import wait_for
from .._launch.early import EarlyOperations
from .._session.sockets import Sockets
from .._wire.convert import is_socket_id, room_name
from .emitter import Emitter
from .jobs import Operations

T = TypeVar("T")

# The longest wait for a node to confirm a join or a leave. It exceeds the time for which a node may delay a join. The
# limit frees a caller that itself blocks the link's reader, and so could never get the confirmation.
_APPLY_SECONDS = 4


class Parts(NamedTuple):
    sockets: Sockets
    emitter: Emitter
    in_child: Callable[[], Operations]
    early: EarlyOperations

    def issue(self, method: str, *args: object, **named: object) -> Any:
        """Calls a client manager's method through the nodes.

        Until the worker has connected to them, it queues the call.
        """
        if self.early.is_open:
            with self.sockets.lock:
                if self.early.is_open:
                    return self.early.keep(method, args, named)
        return self.method_named(method)(*args, **named)

    def method_named(self, name: str) -> Any:
        if name == "close_room" and self.emitter.is_isolated:
            # This call was kept from before the first link, when the process had no members of its own.
            return lambda **_: None
        return getattr(self.emitter if name == "emit" else self.sockets, name)


class _Manager(socketio.base_manager.BaseManager):  # type: ignore[misc]
    """Notifies the worker of each socket that python-socketio creates or deletes.

    In a forked child, which has no links, it sends operations as an `Emitter` does.
    """

    _parts: Parts

    def basic_enter_room(self, sid: str, namespace: str, room: Hashable, eio_sid: str | None = None) -> None:
        with self._parts.sockets.lock:
            super().basic_enter_room(sid, namespace, room, eio_sid=eio_sid)
            # The room None holds all sockets of a namespace.
            if room is None and eio_sid is not None:
                self._parts.sockets.add(sid, namespace, eio_sid)

    def basic_leave_room(self, sid: str, namespace: str, room: Hashable) -> None:
        with self._parts.sockets.lock:
            super().basic_leave_room(sid, namespace, room)
            socket = self._parts.sockets.find(sid, namespace)
            if socket and (name := room_name(room)) in socket.restored_rooms:
                socket.restored_rooms.remove(name)
                # Also leave the room under its string name, because a room such as a UUID object is restored as a
                # string when a session is resumed or recovered.
                super().basic_leave_room(sid, namespace, name)

    def pre_disconnect(self, sid: str, namespace: str) -> Any:
        with self._parts.sockets.lock:
            self._parts.sockets.end_session(sid, namespace)
            return super().pre_disconnect(sid, namespace)

    def basic_disconnect(self, sid: str, namespace: str, **kwargs: Any) -> None:
        with self._parts.sockets.lock:
            self._parts.sockets.remove(sid, namespace)
            super().basic_disconnect(sid, namespace, **kwargs)

    def get_rooms(self, sid: str, namespace: str) -> list[Hashable]:
        with nullcontext() if self._parts.sockets.lock.inherited else self._parts.sockets.lock:
            return list(super().get_rooms(sid, namespace))

    def _emit(
        self, event: str, data: object, namespace: str | None = None, room: Any = None, *more: Any, **options: Any
    ) -> None:
        if not self._parts.sockets.lock.inherited:
            self._parts.issue("emit", event, data, namespace, room, *more, **options)
            return
        options.pop("ignore_queue", None)
        options.update(zip(("skip_sid", "callback", "to"), more, strict=False))
        self._parts.in_child().emit(event, data, namespace=namespace, room=room, **options)

    def _enter_room(self, sid: str, namespace: str, room: Hashable) -> None:
        if not self._parts.sockets.lock.inherited:
            self._parts.issue("enter_room", sid, namespace, room)
        elif is_socket_id(sid):
            self._parts.in_child().enter_room(sid, room, namespace)

    def _leave_room(self, sid: str, namespace: str, room: Hashable) -> None:
        if not self._parts.sockets.lock.inherited:
            self._parts.issue("leave_room", sid, namespace, room)
        elif is_socket_id(sid):
            self._parts.in_child().leave_room(sid, room, namespace)

    def _applying(self, sid: str, namespace: str) -> "AbstractContextManager[futures.Future[None] | None]":
        return nullcontext() if self._parts.sockets.lock.inherited else self._parts.sockets.applying(sid, namespace)

    def _close_room(self, room: Hashable, namespace: str | None) -> None:
        if self._parts.sockets.lock.inherited:
            self._parts.in_child().close_room(room, namespace or "/")
        elif self._parts.emitter.is_isolated:
            self._close_room_locally(room, namespace or "/")
        else:
            self._parts.issue("close_room", room, namespace or "/")

    def _can_disconnect(self, sid: str, namespace: str) -> bool:
        if not self._parts.sockets.lock.inherited:
            return bool(self._parts.issue("can_disconnect", sid, namespace))
        if is_socket_id(sid):
            self._parts.in_child().disconnect(sid, namespace)
        return False

    def _emit_locally(self, *args: Any, **kwargs: Any) -> None:
        if not self._parts.sockets.lock.inherited:
            self._parts.emitter.emit_locally(*args, **kwargs)

    def _has(self, sid: str, namespace: str) -> bool:
        return not self._parts.sockets.lock.inherited and self._parts.sockets.find_own(sid, namespace) is not None

    def _close_room_locally(self, room: Hashable, namespace: str) -> None:
        if self._parts.sockets.lock.inherited:
            return
        with self._parts.sockets.lock:
            members = [sid for sid, _ in self.get_participants(namespace, room)]
            self.basic_close_room(room, namespace)
            for sid in members:
                self._parts.sockets.leave_room(sid, namespace, room)


class Manager(_Manager, socketio.Manager):  # type: ignore[misc]
    def emit(self, *args: Any, **kwargs: Any) -> None:
        self._emit(*args, **kwargs)

    def enter_room(self, sid: str, namespace: str, room: Hashable, eio_sid: str | None = None) -> None:
        self._enter_room(sid, namespace, room)
        self._wait_for_node(sid, namespace)

    def leave_room(self, sid: str, namespace: str, room: Hashable) -> None:
        self._leave_room(sid, namespace, room)
        self._wait_for_node(sid, namespace)

    def close_room(self, room: Hashable, namespace: str | None = None) -> None:
        self._close_room(room, namespace)

    def can_disconnect(self, sid: str, namespace: str) -> bool:
        return self._can_disconnect(sid, namespace)

    def disconnect(self, sid: str, namespace: str | None = None, ignore_queue: bool = False) -> None:
        """Disconnects the client, as a manager with a message queue does.

        With `ignore_queue`, which the server passes, it only removes the socket from the tables.
        """
        if ignore_queue:
            self.basic_disconnect(sid, namespace or "/")
        else:
            self.server.disconnect(sid, namespace)

    def _wait_for_node(self, sid: str, namespace: str) -> None:
        with self._applying(sid, namespace) as applied:
            if applied:
                futures.wait([applied], _APPLY_SECONDS)


class AsyncManager(_Manager, socketio.AsyncManager):  # type: ignore[misc]
    async def emit(self, *args: Any, **kwargs: Any) -> None:
        await self._call(self._emit, *args, **kwargs)
        # Yield to the event loop, as python-socketio's manager does. Otherwise a loop of emits would block all output.
        await asyncio.sleep(0)

    async def enter_room(self, sid: str, namespace: str, room: Hashable, eio_sid: str | None = None) -> None:
        await self._call(self._enter_room, sid, namespace, room)
        await self._wait_for_node(sid, namespace)

    async def leave_room(self, sid: str, namespace: str, room: Hashable) -> None:
        await self._call(self._leave_room, sid, namespace, room)
        await self._wait_for_node(sid, namespace)

    async def close_room(self, room: Hashable, namespace: str | None = None) -> None:
        await self._call(self._close_room, room, namespace)

    async def can_disconnect(self, sid: str, namespace: str) -> bool:
        return await self._call(self._can_disconnect, sid, namespace)

    async def disconnect(self, sid: str, namespace: str | None = None, ignore_queue: bool = False) -> None:
        if ignore_queue:
            self.basic_disconnect(sid, namespace or "/")
        else:
            await self.server.disconnect(sid, namespace)

    async def _wait_for_node(self, sid: str, namespace: str) -> None:
        with self._applying(sid, namespace) as applied:
            if applied:
                await wait_for(applied, _APPLY_SECONDS)

    async def _call(self, method: Callable[..., T], *args: Any, **kwargs: Any) -> T:
        """Calls `method`.

        A forked child does so on a thread, because there the method blocks until a node has replied.
        """
        if self._parts.sockets.lock.inherited:
            return await asyncio.to_thread(method, *args, **kwargs)
        return method(*args, **kwargs)


class LocalManager(Manager):
    def emit(self, *args: Any, **kwargs: Any) -> None:
        self._emit_locally(*args, **kwargs)

    def enter_room(self, sid: str, namespace: str, room: Hashable, eio_sid: str | None = None) -> None:
        if self._has(sid, namespace):
            super().enter_room(sid, namespace, room)

    def leave_room(self, sid: str, namespace: str, room: Hashable) -> None:
        if self._has(sid, namespace):
            super().leave_room(sid, namespace, room)

    def close_room(self, room: Hashable, namespace: str | None = None) -> None:
        self._close_room_locally(room, namespace or "/")

    def can_disconnect(self, sid: str, namespace: str) -> bool:
        return self._has(sid, namespace) and super().can_disconnect(sid, namespace)

    def disconnect(self, sid: str, namespace: str | None = None, ignore_queue: bool = False) -> None:
        """Only removes the socket from the tables, as python-socketio's default manager does.

        `ignore_queue` is not checked: `PubSubManager.disconnect` omits that argument when it calls this method.
        """
        self.basic_disconnect(sid, namespace or "/")


class AsyncLocalManager(AsyncManager):
    async def emit(self, *args: Any, **kwargs: Any) -> None:
        self._emit_locally(*args, **kwargs)
        await asyncio.sleep(0)

    async def enter_room(self, sid: str, namespace: str, room: Hashable, eio_sid: str | None = None) -> None:
        if self._has(sid, namespace):
            await super().enter_room(sid, namespace, room)

    async def leave_room(self, sid: str, namespace: str, room: Hashable) -> None:
        if self._has(sid, namespace):
            await super().leave_room(sid, namespace, room)

    async def close_room(self, room: Hashable, namespace: str | None = None) -> None:
        self._close_room_locally(room, namespace or "/")

    async def can_disconnect(self, sid: str, namespace: str) -> bool:
        return self._has(sid, namespace) and await super().can_disconnect(sid, namespace)

    async def disconnect(self, sid: str, namespace: str | None = None, ignore_queue: bool = False) -> None:
        self.basic_disconnect(sid, namespace or "/")
