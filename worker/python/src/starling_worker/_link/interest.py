"""The rooms that may have members on one node, as hash buckets. A wrong entry costs only a delay or a write."""

from collections.abc import Collection, Iterable

_BUCKETS = 1 << 18


def bucket_of(room: str) -> int:
    """FNV-1a over UTF-16 code units. The codec writes a byte order mark, and then the units in the native order."""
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
        """No buckets stand for a whole namespace."""
        return self._threads is None or not buckets or any(map(self._threads.__getitem__, buckets))
