"""Limits how long a link's input keeps an event loop from the application's pages and timers.

Handlers run after the reader has yielded, so a pass cannot stop at a deadline. It takes as many packets as would have
needed about 10 ms in the previous one.

Invariant: input that waits gets at least nine tenths of the time, however long the other tasks take.
"""

import time
from collections.abc import Iterator, Sized

_PASS_SECONDS = 0.01
# A pass may last this many times as long as the other tasks since the previous one.
_SHARE = 9
# The most packets that the reader handles itself, and that a first pass handles before its time is known.
_READER_PACKETS = 4
_FIRST_PACKETS = 16
# Beyond this many frames, a pass takes the excess whatever that costs.
_INBOX_MAX = 1 << 16
_GROWTH_MAX = 8


class HandlerTime:
    """The time that the handlers of one event loop have taken while a reader had a backlog.

    A caller schedules `begin`, starts the handlers' tasks, yields once, and calls `end`. Tasks run in that order.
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
        """The packets that the reader may handle itself. The others wait in the link's inbox."""
        return 0 if self._is_active else min(self._size, _READER_PACKETS)

    def claim(self) -> bool:
        """Returns whether the caller must start a task for `passes`."""
        was_active, self._is_active = self._is_active, True
        return not was_active

    def passes(self, inbox: Sized) -> Iterator[int]:
        """Yields the packets of each pass. The caller schedules `HandlerTime.begin`, handles them, and yields once."""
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
    """`own` and `other` are the seconds that the handlers and the other tasks took in a pass of `size` packets."""
    allowed = max(_PASS_SECONDS, _SHARE * other)
    return max(1, min(round(size * allowed / max(own, allowed / _GROWTH_MAX)), _INBOX_MAX))
