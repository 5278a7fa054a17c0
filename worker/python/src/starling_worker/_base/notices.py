"""Warnings whose cause can recur for every client or link."""

import logging
from collections import Counter

log = logging.getLogger("starling_worker")


class Notices:
    """Logs recurring warnings sparingly.

    A message must not contain a client's data, because each distinct message stays in memory.
    """

    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()

    def once(self, message: str) -> None:
        if message not in self._counts:
            self.count(message)

    def count(self, message: str) -> None:
        """Logs the first occurrence, the 10th, the 100th and so on."""
        self._counts[message] += 1
        count = self._counts[message]
        if str(count).rstrip("0") == "1":
            log.warning("%s%s", message, "" if count == 1 else f" ({count} times)")
