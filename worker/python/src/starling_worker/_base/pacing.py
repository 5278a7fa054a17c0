"""Splits a link's queued packets into batches, so that the application's HTTP requests and timers run between them.

Handlers run only after the reader has yielded, so a batch cannot stop at a deadline. Instead, it has as many packets as
would have taken about 10 ms in the previous batch.

Invariant: while packets are queued, they get at least 90% of the time, however long the other tasks take.
"""

import time
from collections.abc import Iterator, Sized

_BATCH_SECONDS = 0.01
# A batch of packets may exceed `_BATCH_SECONDS`, up to this multiple of the time that other tasks have taken since the
# previous batch.
_SHARE = 9
# The most client packets that a link's reader handles without queueing them, and the most in a first batch.
_READER_PACKETS = 4
_FIRST_PACKETS = 16
# If more frames than this are queued, the next batch takes all of the excess, however long that takes.
_INBOX_MAX = 1 << 16
_GROWTH_MAX = 8


class HandlerTime:
    """The time that the handlers of one event loop have taken while client packets were queued.

    To measure a batch, the caller schedules `begin`, starts the handlers' tasks, yields to the event loop once, and
    calls `end`. This works because the loop runs tasks in the order in which they were scheduled.
    """

    def __init__(self) -> None:
        self.seconds = 0.0
        self.is_wanted = False
        self._began_at: float | None = None

    def begin(self) -> None:
        self._began_at = time.perf_counter()

    def end(self) -> None:
        if self._began_at is not None:
            self.seconds += time.perf_counter() - self._began_at
            self._began_at = None


class Pacer:
    """Chooses how many of one link's packets are handled at a time."""

    def __init__(self, handlers: HandlerTime) -> None:
        self._handlers = handlers
        self._is_active = False
        self._size = _FIRST_PACKETS

    @property
    def limit(self) -> int:
        """How many packets the link's reader may handle without queueing them. The others wait in the link's inbox."""
        return 0 if self._is_active else min(self._size, _READER_PACKETS)

    def claim(self) -> bool:
        """Marks the pacer as active. Returns true if it was idle: the caller must then start a task for the batches."""
        was_active, self._is_active = self._is_active, True
        return not was_active

    def batches(self, inbox: Sized) -> Iterator[int]:
        """Yields the size of each batch of packets, until the inbox is empty.

        For each, the caller schedules `HandlerTime.begin`, handles that many packets, and yields to the event loop.
        """
        handlers, self._size = self._handlers, min(self._size, _FIRST_PACKETS)
        while len(inbox) > 0:
            began, before, handlers.is_wanted = time.perf_counter(), handlers.seconds, True
            count = max(min(self._size, len(inbox)), len(inbox) - _INBOX_MAX)
            yield count
            handlers.end()
            own = handlers.seconds - before
            self._size = next_size(count, own, time.perf_counter() - began - own)
        self._is_active = handlers.is_wanted = False


def next_size(size: int, own: float, other: float) -> int:
    """The size of the next batch, after one of `size` packets took `own` seconds and other tasks took `other`."""
    allowed = max(_BATCH_SECONDS, _SHARE * other)
    return max(1, min(round(size * allowed / max(own, allowed / _GROWTH_MAX)), _INBOX_MAX))
