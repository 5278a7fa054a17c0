"""Estimates the utilization of the event loop or, with threads, that of the GIL.

No Python event loop records its idle time. CPU time reveals handlers that compute, and late timers (see `blocked`)
reveal handlers that make a blocking call. The estimate is the larger of the two.
"""

import time

from .._wire.fields import Json

# A measuring period with a lower event-loop utilization is not reported, so that an idle process wakes no node.
_REPORTED_MIN = 0.02
_MS_MAX = 2**31


class BusyTime:
    def __init__(self, *, has_own_thread: bool) -> None:
        """With `has_own_thread`, as for asyncio, only the CPU time of the calling thread counts."""
        self._has_own_thread = has_own_thread
        self._began: tuple[float, float] | None = None

    def take(self, delayed_seconds: float) -> Json:
        """Ends a measuring period, and returns its times for the `TIMINGS` frame.

        They are empty if the process was idle.
        """
        now, cpu = time.monotonic(), time.thread_time() if self._has_own_thread else time.process_time()
        began, self._began = self._began, (now, cpu)
        if began is None:
            return {}
        elapsed = now - began[0]
        busy = min(max(cpu - began[1], delayed_seconds), elapsed)
        if busy <= 0 or busy < _REPORTED_MIN * elapsed:
            return {}
        return {"busy_ms": min(round(busy * 1000), _MS_MAX), "elapsed_ms": min(round(elapsed * 1000), _MS_MAX)}
