"""Keeps what an application sends before its worker has linked, as from a startup hook.

It concerns the clients of other processes, the sessions that await recovery, and the stored and retained events.

Until a server has a worker, which it may never get, its operations also run as on a stock server. They are recorded in
python-socketio's own classes, and so after the methods of an application's subclass.

Invariant: the kept operations reach the nodes in their order, before any later one.
"""

import contextlib
import copy
import inspect
import logging
import os
from collections import deque
from collections.abc import Callable, Mapping
from typing import Any

from .wrapping import around

_MAX_BYTES = 32 << 20
# An estimate of the memory that an operation takes without its payload.
_OPERATION_BYTES = 512
_ATTRIBUTE = "_starling_early"
_ARGUMENTS = {
    "emit": ("event", "data", "namespace", "room", "skip_sid", "callback", "to"),
    "enter_room": ("sid", "namespace", "room"),
    "leave_room": ("sid", "namespace", "room"),
    "close_room": ("room", "namespace"),
    "can_disconnect": ("sid", "namespace"),
}


class EarlyOperations:
    """The operations of one server in one process."""

    def __init__(self, is_open: bool) -> None:
        self._is_open = is_open
        self._kept: deque[tuple[str, dict[str, Any]]] = deque()
        self._size = 0
        self._dropped = 0

    @property
    def is_open(self) -> bool:
        return self._is_open

    def keep(self, method: str, args: tuple[object, ...], named: Mapping[str, object]) -> None:
        """Takes the arguments of a method of a client manager. The process has no clients for `ignore_queue` yet."""
        if named.get("ignore_queue"):
            return
        given = dict(zip(_ARGUMENTS[method], args, strict=False)) | dict(named)
        arguments = {name: given.get(name) for name in _ARGUMENTS[method]}
        size = self._size + _OPERATION_BYTES + len(repr(arguments))
        if size > _MAX_BYTES:
            self._dropped += 1
            return
        for name, value in arguments.items():
            # The application may change a value meanwhile. One that cannot be copied may still have an encoding.
            with contextlib.suppress(TypeError, copy.Error):
                if name == "data" or isinstance(value, list):
                    arguments[name] = copy.deepcopy(value)
        self._size = size
        self._kept.append((method, arguments))

    def release(self, method_named: Callable[[str], Callable[..., object]]) -> None:
        """Sends the operations, and keeps no more."""
        log = logging.getLogger("starling_worker")
        failures = []
        while self._kept:
            method, arguments = self._kept.popleft()
            try:
                method_named(method)(**arguments)
            except Exception as error:  # noqa: BLE001
                failures.append(repr(error))
        self.close()
        if failures:
            log.warning("%d operations from before the first link have failed: %s", len(failures), failures[0])
        if self._dropped:
            message = "%d operations from before the first link were dropped, because 32 MiB were waiting"
            log.warning(message, self._dropped)

    def close(self) -> None:
        self._is_open = False
        self._kept.clear()


def operations_of(server: object) -> EarlyOperations:
    """A forked child has its own, because each child would otherwise repeat those of the parent."""
    by_process: dict[int, EarlyOperations] = vars(server).setdefault(_ATTRIBUTE, {})
    pid = os.getpid()
    return by_process.get(pid) or by_process.setdefault(pid, EarlyOperations(_adapter() != "keep"))


def patch_managers(socketio: Any) -> None:
    if _adapter() == "keep":
        return
    queues = (socketio.PubSubManager, socketio.async_pubsub_manager.AsyncPubSubManager)
    is_replaced = _adapter() == "replace"
    for method in _ARGUMENTS:
        for kind in (socketio.Manager, socketio.AsyncManager):
            _record(kind, method, lambda manager: not isinstance(manager, queues))
        # In the other modes, every process still reads the queue.
        for kind in queues if is_replaced else ():
            _record(kind, method, lambda manager: not manager.write_only)


def _adapter() -> str:
    """The value of `--adapter`. Without `starling start`, no operation is kept."""
    return os.environ.get("STARLING_RUN_ADAPTER", "keep")


def _record(kind: type, method: str, concerns: Callable[[Any], bool]) -> None:
    @around(kind, method)
    def record(original: Any, manager: Any, /, *args: object, **named: object) -> object:
        if manager.server is not None and concerns(manager):
            early = operations_of(manager.server)
            if manager.rooms:
                # A server with clients but without a worker is a stock server.
                early.close()
            if early.is_open:
                early.keep(method, args, named)
                if method == "enter_room":
                    # A manager without a queue refuses a socket of another process.
                    return _nothing() if inspect.iscoroutinefunction(original) else None
        return original(manager, *args, **named)


async def _nothing() -> None:
    pass
