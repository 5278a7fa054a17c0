"""Hands work to an event loop from any thread.

asyncio's own functions for this wake the loop through a socket, even from its own thread. These do not.
"""

import asyncio
import contextlib
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextvars import Context

# Keeps the running tasks alive, because the event loop holds only weak references to them.
_tasks: set[asyncio.Task[None]] = set()


def spawn(coroutine: Coroutine[object, None, None], context: Context | None = None) -> None:
    task = asyncio.create_task(coroutine, context=context)
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)


def spawn_on(loop: asyncio.AbstractEventLoop, coroutine: Coroutine[object, None, None]) -> None:
    with contextlib.suppress(RuntimeError):
        if asyncio.get_running_loop() is loop:
            spawn(coroutine)
            return
    loop.call_soon_threadsafe(spawn, coroutine)


def on_loop(callback: Callable[[], object]) -> Callable[[], object]:
    """Wraps `callback` so that any thread can run it on the current event loop.

    This is needed because synchronous code often emits through a loop of its own.
    """
    loop, thread = asyncio.get_running_loop(), threading.get_ident()
    return lambda: callback() if threading.get_ident() == thread else loop.call_soon_threadsafe(callback)


async def wait_for(future: "Future[None]", seconds: float | None = None) -> None:
    """Returns when the future has completed, or after `seconds`."""
    loop = asyncio.get_running_loop()
    waiter = loop.create_future()
    wake = on_loop(lambda: None if waiter.done() else waiter.set_result(None))
    timer = None if seconds is None else loop.call_later(seconds, wake)
    # Do not wake a waiter that has timed out or was cancelled, because its loop may be closed by then.
    future.add_done_callback(lambda _: waiter.done() or wake())
    try:
        await waiter
    finally:
        if timer:
            timer.cancel()
