"""Limits how often a worker sends a session's state (a "report") to its backup node, which keeps a copy for recovery.

Reports are costly. Each also copies the session's new events to the backup node. At the session's next change, the
worker must then notify every node that the report is outdated.
"""

_REPORTS_PER_SECOND = 50
# The most bytes per second that a worker sends to a backup node for one session. It also limits the size of the events
# that one backup update copies, and of a state that is backed up directly after an emit.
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
        """Counts an update of the session's backup, and returns whether it is within the rate limits."""
        seconds = now - self._counted_at
        self._reports = _leak(self._reports, _REPORTS_PER_SECOND, seconds) + 1
        self._bytes = _leak(self._bytes, BYTES_PER_SECOND, seconds) + self._new_bytes
        self._new_bytes, self._counted_at = 0, now
        return self._reports <= _REPORTS_PER_SECOND and self._bytes <= BYTES_PER_SECOND


def _leak(level: float, limit: int, seconds: float) -> float:
    """The level of a leaky bucket after `seconds`. Overflow is discarded, so that a burst is forgotten in a second."""
    return max(0.0, min(level, limit) - seconds * limit)
