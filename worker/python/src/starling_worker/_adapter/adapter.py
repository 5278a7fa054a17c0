"""Decides what becomes of the application's client manager, which is python-socketio's name for an adapter.

| Mode | The application's broadcasts and commands | What its manager receives |
|---|---|---|
| `keep` | go through its manager | is applied to this process's clients |
| `listen` | go through the nodes | the same |
| `replace` | go through the nodes | nothing |

The manager stays the same object, because the application can refer to it. Its class gets two more bases. A local
manager lies below the queue's class, and takes the work that a stock `Manager` would do. A layer of this module lies
just above `PubSubManager`, so that the methods of the application's own subclass still run first.
"""

import inspect
import logging
import os
import uuid
from collections.abc import Callable
from typing import Any

import socketio
from socketio.async_pubsub_manager import AsyncPubSubManager

from .._base.options import Options
from .._launch import control
from .._wire.fields import Json
from .managers import AsyncLocalManager, AsyncManager, LocalManager, Manager, Parts
from .room_reads import RoomReads

log = logging.getLogger("starling_worker")

_OPERATIONS = ("emit", "enter_room", "leave_room", "close_room", "can_disconnect", "disconnect")
_BYPASSES = {"_send_eio_packet", "Manager", "AsyncManager"}
_MESSAGES = ("_handle_emit", "_handle_enter_room", "_handle_leave_room", "_handle_close_room", "_handle_disconnect")


def name_of(manager: object) -> str | None:
    """The class name of the application's client manager, or None if it is python-socketio's default."""
    return None if type(manager) in (socketio.Manager, socketio.AsyncManager) else type(manager).__name__


def obstacle(manager: object) -> str | None:
    """Why the application's client manager keeps its server from being a worker, or None.

    A custom manager class does so if a method would bypass the node, or if a member has a name that this package's
    `LocalManager` needs.
    """
    added = {*dir(AsyncLocalManager), "_parts"} - {*dir(AsyncPubSubManager)}
    own_classes = [kind for kind in type(manager).__mro__ if not kind.__module__.startswith("socketio.")]
    for kind in own_classes:
        for name, member in vars(kind).items():
            is_taken = name in added and not name.startswith("__")
            if is_taken or (inspect.isfunction(member) and _BYPASSES.intersection(member.__code__.co_names)):
                return f"its client manager's {kind.__name__}.{name} would bypass the node"
    return None


class Adapter:
    def __init__(self, server: Any, options: Options) -> None:
        self._server = server
        self._manager = server.manager
        self._class = type(server.manager)
        self._name = name_of(server.manager)
        self._requested = os.environ.get("STARLING_RUN_ADAPTER") if options.supervised else None
        default = "keep" if self._name else "replace"
        self._mode = default if self._requested == "auto" else self._requested or "replace"
        self._received = 0
        self._options = options
        self.room_reads = RoomReads()
        if self._mode == "keep" and (options.recover or options.resume):
            control.refuse(
                f"{'recover' if options.recover else 'resume'} would lose the events that go through "
                f"{self._name or 'the client manager'}. Put all instances into one cluster, and then pass "
                "--adapter listen"
            )

    @property
    def objection(self) -> str | None:
        """An error message if `--adapter auto` would split rooms between processes, or None.

        That happens if the application runs in several processes, and its custom client manager has no message queue.
        """
        has_queue = issubclass(self._class, (socketio.PubSubManager, AsyncPubSubManager))
        if self._requested != "auto" or not self._name or has_queue or not control.shares_with_peers():
            return None
        return (
            f"the application's {self._name} has no message queue, and so does not reach its other processes: pass "
            "--adapter replace to share rooms, or --adapter keep to leave them to that class"
        )

    @property
    def is_plain(self) -> bool:
        """Whether the worker was created without `use_starling` or `resume`, and bypasses no custom client manager."""
        return self._options.automatic and not self._options.resume and (self.is_kept or not self._name)

    @property
    def isolates(self) -> bool:
        """Whether `isolate` can limit broadcasts to the clients of this process.

        It cannot with `recover`, because a session that recovers on another worker would miss those broadcasts.
        """
        return self.is_plain and not self._options.recover

    @property
    def received(self) -> int:
        """How many broadcasts and commands of other processes have arrived through the manager."""
        return self._received

    @property
    def acks_from_all(self) -> bool:
        """Whether a callback runs for each recipient, as it does without a message queue."""
        return bool(self._requested) and not issubclass(self._class, (socketio.PubSubManager, AsyncPubSubManager))

    @property
    def is_kept(self) -> bool:
        """Whether the application's operations go through its own manager."""
        return self._mode == "keep"

    def isolate(self, is_on: bool) -> None:
        """Sets whether broadcasts reach only the clients of this process. Does nothing unless `isolates` is true."""
        self._manager._parts.emitter.isolate(is_on and self.isolates)

    def describe(self) -> Json:
        return {"mode": self._mode, "name": self._name}

    def changes(self, parts: Parts) -> list[tuple[Any, str, Any]]:
        """The assignments that make the server use the nodes, each as (object, attribute name, new value)."""
        is_async = self._server.is_asyncio_based()
        shared: Any = AsyncManager if is_async else Manager
        if not self._requested:
            return [(self._server, "manager", self._replacement(shared, parts))]
        local = AsyncLocalManager if is_async else LocalManager
        queue = AsyncPubSubManager if is_async else socketio.PubSubManager
        if issubclass(self._class, queue):
            layers = [self._layer_above(queue, shared), local]
        else:
            layers = [local if self._mode == "keep" else shared]
        kind = type(self._class.__name__, (self._class, *layers), {}) if self._name else layers[0]
        if kind is shared:
            kind = self.room_reads.watching(shared)
        self._manager._parts = parts
        return [(self._manager, "__class__", kind)]

    def subscribe(self) -> None:
        """Initializes the client manager now, so that its queue's messages are counted from the start.

        python-socketio would wait for the first client.
        """
        if self._mode != "replace" and not self._server.manager_initialized:
            self._server.manager_initialized = True
            self._manager.initialize()

    def _replacement(self, kind: Any, parts: Parts) -> object:
        if self._name:
            log.warning(
                "Starling replaces the client manager %s, which cuts off the other instances and the jobs that use it. "
                "`starling start` keeps it. Otherwise they need starling_worker.Emitter, or the nodes' [bridge.redis]",
                self._name,
            )
        manager = kind()
        manager._parts, manager.name, manager.host_id = parts, "starling", uuid.uuid4().hex
        manager.set_server(self._server)
        return manager

    def _layer_above(self, queue: Any, shared: Any) -> type:
        methods = {name: self._counting(getattr(queue, name)) for name in _MESSAGES}
        if self._mode != "keep":
            methods |= {name: getattr(shared, name) for name in _OPERATIONS}
        if self._mode == "replace":
            methods["initialize"] = shared.initialize
        return type(queue.__name__, (queue,), methods)

    def _counting(self, handle: Callable[..., object]) -> Callable[..., object]:
        def count(manager: Any, message: Json) -> object:
            if message.get("host_id") != manager.host_id:
                self._received += 1
            return handle(manager, message)

        return count
