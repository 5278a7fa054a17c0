"""Limits how often a worker reports one session to its backup node (see `reports`).

Each report costs a withdrawal at every node, and copies of the session's events in the backup's journal.
"""

_REPORTS_PER_SECOND = 50
# Also the most bytes of events that are copied with one report, and the largest state that is compared for one.
BYTES_PER_SECOND = 64 << 10


class ReportRate:
    """Two leaky buckets, each of which holds the allowance of one second."""

    __slots__ = ("_bytes", "_counted_at", "_new_bytes", "_reports")

    def __init__(self) -> None:
        self._reports = 0.0
        self._bytes = 0.0
        self._new_bytes = 0
        self._counted_at = 0.0

    def add(self, size: int) -> None:
        """Counts bytes toward the next report."""
        self._new_bytes += size

    def admits(self, now: float) -> bool:
        """Counts a report that is due now, and returns whether it is within the limits."""
        seconds = now - self._counted_at
        self._reports = _leak(self._reports, _REPORTS_PER_SECOND, seconds) + 1
        self._bytes = _leak(self._bytes, BYTES_PER_SECOND, seconds) + self._new_bytes
        self._new_bytes, self._counted_at = 0, now
        return self._reports <= _REPORTS_PER_SECOND and self._bytes <= BYTES_PER_SECOND


def _leak(level: float, limit: int, seconds: float) -> float:
    """Drains a bucket. It discards the overflow, so that a burst does not count against much later events."""
    return max(0.0, min(level, limit) - seconds * limit)
