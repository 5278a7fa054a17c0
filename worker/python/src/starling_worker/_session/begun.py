"""Tracks the tasks, timers and threads that an event handler has started.

After the handler has joined a socket to a room, one of them may still fail an authorization check and remove the
socket. The room's stored events are therefore replayed to the socket only after they have finished.

Invariant: nothing is tracked in an application without such replays.
"""

import asyncio
import contextlib
import functools
import sys
import threading
import time
import weakref
from collections import deque
from collections.abc import Callable
from concurrent import futures
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

# The age above which a running handler no longer delays the replay of a room's stored events. A limit is needed because
# a handler may run for as long as its socket is connected.
HANDLER_SECONDS = 10
# For how long after a join the handler's pending tasks, timers and threads can delay the room's replay.
BEGUN_SECONDS = 2
# The most tasks, timers and threads that are tracked for one handler. Beyond that, the oldest are dropped.
_BEGUN_MAX = 512


@dataclass(eq=False, slots=True)
class Handler:
    """One call of an event handler for a connection, with the background work that it starts."""

    eio_sid: str
    start: float = field(default_factory=time.monotonic)
    _begun: deque[Callable[[], bool]] | None = None

    def note(self, is_open: Callable[[], bool]) -> None:
        if self._begun is None:
            self._begun = deque(maxlen=_BEGUN_MAX)
        self._begun.append(is_open)

    def has_open_work(self) -> bool:
        return any(is_open() for is_open in list(self._begun or ()))


current_handler: ContextVar[Handler | None] = ContextVar("starling_handler", default=None)

_loops: weakref.WeakSet[asyncio.AbstractEventLoop] = weakref.WeakSet()


def observe() -> None:
    """Starts to record the threads, greenlets, tasks and timers that handlers create."""
    _observe_threads()
    loop = asyncio._get_running_loop()
    if loop is None or loop in _loops:
        return
    _loops.add(loop)
    # A loop that is written in C may not allow setting attributes.
    with contextlib.suppress(AttributeError):
        _wrap(loop, "create_task", _note_future)
        _wrap(loop, "run_in_executor", _note_future)
        _wrap(loop, "call_later", lambda handler, timer, _: _note_timer(handler, timer, loop))
        _wrap(loop, "call_at", lambda handler, timer, _: _note_timer(handler, timer, loop))


@functools.cache
def _observe_threads() -> None:
    _wrap(threading.Thread, "start", lambda handler, _, args: _note_thread(handler, args[0]))
    _observe_pools()
    if gevent := sys.modules.get("gevent"):
        gevent.Greenlet.add_spawn_callback(_note_greenlet)
    if greenthread := sys.modules.get("eventlet.greenthread"):
        _wrap(greenthread.GreenThread, "__init__", lambda _, __, args: _note_greenlet(args[0]))


def _observe_pools() -> None:
    """Records a pool's calls instead of its threads, which outlive the call for which they were started."""
    original: Callable[..., Any] = futures.ThreadPoolExecutor.submit

    @functools.wraps(original)
    def submit(*args: Any, **kwargs: Any) -> Any:
        token = current_handler.set(None)
        try:
            future = original(*args, **kwargs)
        finally:
            current_handler.reset(token)
        if handler := recent_handler():
            _note_future(handler, future, None)
        return future

    futures.ThreadPoolExecutor.submit = submit  # type: ignore[method-assign]


def _wrap(owner: object, name: str, note: Callable[[Handler, Any, tuple[Any, ...]], None]) -> None:
    original = getattr(owner, name)

    @functools.wraps(original)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        result = original(*args, **kwargs)
        if handler := recent_handler():
            note(handler, result, args)
        return result

    setattr(owner, name, wrapper)


def recent_handler() -> Handler | None:
    """The current handler, unless it began long ago: a task inherits its handler, and can run much longer."""
    handler = current_handler.get()
    return handler if handler and time.monotonic() - handler.start < HANDLER_SECONDS else None


def _note_future(handler: Handler, future: "asyncio.Future[object] | futures.Future[object]", _: object) -> None:
    reference = weakref.ref(future)
    handler.note(lambda: (alive := reference()) is not None and not alive.done())


def _note_timer(handler: Handler, timer: Any, loop: asyncio.AbstractEventLoop) -> None:
    # Skip a timer without `when`, which uvloop returns for a delay of zero. Also skip one that fires after
    # `BEGUN_SECONDS`, the longest time for which a handler's timers can delay a room's replay.
    if hasattr(timer, "when") and timer.when() - loop.time() <= BEGUN_SECONDS:
        handler.note(lambda: not timer.cancelled() and loop.time() < timer.when())


def _note_thread(handler: Handler, thread: threading.Thread) -> None:
    if not isinstance(thread, threading.Timer) or thread.interval <= BEGUN_SECONDS:
        handler.note(thread.is_alive)


def _note_greenlet(greenlet: Any) -> None:
    if handler := recent_handler():
        handler.note(lambda: not greenlet.dead)
