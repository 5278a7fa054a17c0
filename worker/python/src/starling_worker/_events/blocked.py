"""Measures how long the process is blocked, by sleeping repeatedly and recording how late each sleep ends.

An idle process sleeps for a whole periodic tick instead, because the short sleeps would cause most of its wake-ups.
"""

import time
from collections.abc import Iterator
from concurrent.futures import Future

from .._link.link import TICK_SECONDS
from .._link.requests import new_future

# The length of each sleep that tests whether the process is blocked. If the sleep ends at least `_LATE_SECONDS` late,
# the delay counts as blocked time.
_PROBE_SECONDS = 0.05
_LATE_SECONDS = 0.01
# A sleep that ends this late shows that the process was busy. An idle process wakes sooner, whereas a computing thread
# holds the GIL for 5 ms.
_BUSY_SECONDS = 0.004


class BlockedTime:
    def __init__(self) -> None:
        self._seconds = 0.0
        self._delayed_seconds = 0.0
        self._cpu_seconds = 0.0
        self._was_late = False
        self._work_began = 0.0
        # The future that wakes the measuring task from its long idle sleep. It is in a list so that only one thread can
        # pop it.
        self._rest: list[Future[None]] = []

    def take(self) -> float:
        """Returns for how many seconds the process was blocked since the last call."""
        seconds, self._seconds = self._seconds, 0.0
        return seconds

    def take_delayed(self) -> float:
        """Estimates for how many seconds the process was busy since the last call, from the sleeps that ended late."""
        seconds, self._delayed_seconds = self._delayed_seconds, 0.0
        return seconds

    def note_work(self) -> None:
        """Ends the long sleep of an idle process, so that short sleeps measure the handler that is about to run."""
        if self._rest:
            try:
                rest = self._rest.pop()
            except IndexError:
                return
            self._work_began = time.monotonic()
            rest.set_result(None)

    def pauses(self) -> "Iterator[tuple[float, Future[None] | None]]":
        """Yields the sleeps to make before the next periodic tick, each with an optional future that ends it early."""
        now, cpu_before, self._cpu_seconds = time.monotonic(), self._cpu_seconds, time.process_time()
        end, was_late, self._was_late = now + TICK_SECONDS, self._was_late, False
        if not was_late and self._cpu_seconds - cpu_before < _LATE_SECONDS:
            rest: Future[None] = new_future()
            self._rest = [rest]
            yield TICK_SECONDS, rest
            self._rest = []
            if not rest.done():
                self._end_pause(end)
                return
            now = self._end_pause(min(end, self._work_began + _PROBE_SECONDS))
        for _ in range(round(TICK_SECONDS / _PROBE_SECONDS)):
            pause = min(_PROBE_SECONDS, end - now)
            if pause <= 0:
                return
            yield pause, None
            now = self._end_pause(now + pause, pause)

    def _end_pause(self, due: float, probe_seconds: float = 0.0) -> float:
        now = time.monotonic()
        if now - due >= _BUSY_SECONDS:
            self._delayed_seconds += probe_seconds + now - due
        if now - due >= _LATE_SECONDS:
            self._seconds += now - due
            self._was_late = True
        return now
