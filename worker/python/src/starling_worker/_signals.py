"""Finds the application's handlers of the stop signals, and detects one while the worker waits for its first node."""

import asyncio
import contextlib
import signal
from collections.abc import Callable, Iterator
from functools import partial
from types import FrameType
from typing import Any

# A start that is quicker than this leaves the handlers untouched. Replacing one resets its `siginterrupt` flag.
AFTER_SECONDS = 0.25
# The packages whose handlers close the clients before they run the application's shutdown code.
_SERVERS = (
    *("aiohttp", "daphne", "granian", "gunicorn", "hypercorn", "sanic", "starling_worker", "twisted"),
    *("uvicorn", "uvicorn_worker", "werkzeug"),
)


def has_own_handler(number: signal.Signals) -> bool:
    """Whether the application itself handles a signal. Call it on the event loop's thread, if there is a loop."""
    handler = signal.getsignal(number)
    if not callable(handler) or (number == signal.SIGINT and handler is signal.default_int_handler):
        return False
    if _package_of(handler) not in ("asyncio", "uvloop"):
        return _package_of(handler) not in _SERVERS
    with contextlib.suppress(RuntimeError, AttributeError, LookupError):
        # The callback of `loop.add_signal_handler`. uvloop hides that table.
        loop: Any = asyncio.get_running_loop()
        return _package_of(loop._signal_handlers[number]._callback) not in _SERVERS
    return False


def _package_of(handler: object) -> str:
    function = handler.func if isinstance(handler, partial) else handler
    return str(getattr(function, "__module__", "")).partition(".")[0]


@contextlib.contextmanager
def observe(on_signal: Callable[[], None]) -> Iterator[None]:
    """Calls `on_signal` after the process's own handler of SIGINT or SIGTERM, if it has one.

    Uvicorn and Gunicorn only record SIGTERM and act on it after the application has started, which may be never.
    """
    originals: dict[int, Callable[[int, FrameType | None], object]] = {}

    def handle(number: int, frame: FrameType | None) -> None:
        originals[number](number, frame)
        on_signal()

    # Only the main thread can set a handler.
    with contextlib.suppress(ValueError):
        for stop in (signal.SIGINT, signal.SIGTERM):
            if callable(original := signal.getsignal(stop)):
                originals[stop] = original
                signal.signal(stop, handle)
    try:
        yield
    finally:
        for number, original in originals.items():
            if signal.getsignal(number) is handle:
                signal.signal(number, original)
