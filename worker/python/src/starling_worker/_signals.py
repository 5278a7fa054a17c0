"""Detects a stop signal while the worker waits for its first node.

Uvicorn and Gunicorn only record SIGTERM and act on it after the application has started, which may be never.
"""

import contextlib
import signal
from collections.abc import Callable, Iterator
from types import FrameType

# A start that is quicker than this leaves the handlers untouched. Replacing one resets its `siginterrupt` flag.
AFTER_SECONDS = 0.25


@contextlib.contextmanager
def observe(on_signal: Callable[[], None]) -> Iterator[None]:
    """Calls `on_signal` after the process's own handler of SIGINT or SIGTERM, if it has one."""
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
