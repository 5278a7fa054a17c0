"""The routing keys that this worker remembers without a connection, each with the number of its grant.

Any client can name a key. So those that no connection has used have their own limit, and cannot displace the others.
"""

from itertools import islice

# The limit of each kind. Beyond it, the keys that have been idle longest are forgotten.
_MAX_KEYS = 100_000
# Finding the oldest entry of a `dict` passes all the deleted ones, so many are forgotten at a time.
_BATCH = 1000


class IdleKeys:
    def __init__(self) -> None:
        self._used: dict[str, int] = {}
        self._named: dict[str, int] = {}
        self._forgotten = 0

    def __len__(self) -> int:
        return len(self._used) + len(self._named)

    def __contains__(self, key: str) -> bool:
        return key in self._used or key in self._named

    @property
    def forgotten(self) -> int:
        return self._forgotten

    def add(self, key: str, number: int, was_used: bool) -> None:
        keys = self._used if was_used else self._named
        keys[key] = number
        if len(keys) >= _MAX_KEYS + _BATCH:
            for oldest in list(islice(keys, _BATCH)):
                del keys[oldest]
            self._forgotten += _BATCH

    def take(self, key: str) -> tuple[int | None, bool]:
        """Removes a key, if it is there. Returns its number, and whether a connection has used it."""
        if key in self._used:
            return self._used.pop(key), True
        return self._named.pop(key, None), False
