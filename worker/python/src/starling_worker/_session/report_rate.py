"""Limits how often a worker reports one session to its backup node, which keeps a copy for recovery (see `reports`).

Each report costs a later frame to every node that withdraws it, and copies of the session's events on the backup.
"""

_REPORTS_PER_SECOND = 50
# The most bytes per second that one session may send to its backup node. It also limits the events that are copied with
# one report, and the size of a state that is reported directly after an emit.
BYTES_PER_SECOND = 64 << 10


class ReportRate:
    """Limits one session's reports to its backup node, with leaky buckets for their number and their bytes.

    Each bucket holds the allowance of one second.
    """

    __slots__ = ("_bytes", "_counted_at", "_new_bytes", "_reports")

    def __init__(self) -> None:
        self._reports = 0.0
        self._bytes = 0.0
        self._new_bytes = 0
        self._counted_at = 0.0

    def add(self, size: int) -> None:
        """Adds bytes to the size of the session's next report to its backup node."""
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
