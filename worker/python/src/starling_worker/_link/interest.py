"""Tracks which rooms may have members on one node, as hash buckets of the rooms' names.

Errors are harmless: a missing bucket only delays a broadcast to that node a little, and a surplus one costs a write.
"""

from collections.abc import Collection, Iterable

_BUCKETS = 1 << 18


def bucket_of(room: str) -> int:
    """Hashes a room name to its bucket, with FNV-1a over UTF-16 code units.

    The first unit is skipped, because it is the codec's byte order mark.
    """
    value = 0x811C9DC5 % _BUCKETS
    for unit in memoryview(room.encode("utf-16")).cast("H")[1:]:
        value = (value ^ unit) * 0x01000193 % _BUCKETS
    return value


class Interest:
    def __init__(self) -> None:
        # For each bucket of rooms, how many of the node's threads have reported members. None until the first report.
        self._threads: bytearray | None = None

    def update(self, added: Iterable[int], removed: Iterable[int]) -> None:
        threads = self._threads = self._threads or bytearray(_BUCKETS)
        for buckets, change in ((added, 1), (removed, -1)):
            for bucket in buckets:
                threads[bucket] = (threads[bucket] + change) % 256

    def may_have(self, buckets: Collection[int]) -> bool:
        """Whether the node may have members in any of these room buckets.

        An empty collection means the whole namespace.
        """
        return self._threads is None or not buckets or any(map(self._threads.__getitem__, buckets))
