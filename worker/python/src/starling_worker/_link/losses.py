"""Records which rooms the operations dropped from the resend backlog have addressed.

A node that has missed those operations then closes the connections of only those rooms' members.

Invariant: the record covers every dropped operation after number `_after` that another worker's client could miss.
"""

from statistics import median_low

from .._wire import outgoing
from .._wire.fields import Json, Reader, Splitter, Target

_BROADCAST, _BROADCAST_ACK, _PUBLISH = 73, 74, 78


class Losses:
    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        # The sequence number of the last dropped operation on each room or whole namespace.
        self._positions: dict[Target, int] = {}
        self._size = 0
        self._after = 0

    def add(self, run: bytes) -> None:
        """Records the rooms that dropped operations have addressed.

        `run` holds their frames, each after a `RESENT` frame with its number, possibly with `AFTER` frames between
        them.
        """
        bodies = [body for body in Splitter().feed(run) if body[0] != outgoing.AFTER]
        for numbering, body in zip(bodies[::2], bodies[1::2], strict=True):
            for target in _targets(Reader(body)):
                if target not in self._positions:
                    self._size += len(outgoing.notice(0, target))
                self._positions[target] = Reader(numbering[1:]).u64()
        while self._size > self._max_bytes:
            self.forget(median_low(self._positions.values()))

    def forget(self, position: int) -> None:
        """Forgets the dropped operations up to this sequence number."""
        self._after = max(self._after, position)
        for target in [target for target, last in self._positions.items() if last <= position]:
            del self._positions[target]
            self._size -= len(outgoing.notice(0, target))

    def between(self, confirmed: int, lost: int) -> tuple[Json, bytes]:
        """Lists the rooms of the dropped operations after number `confirmed`, for a node that has missed them.

        Returns the `notices` field of `HELLO`, and one frame for each room.
        """
        missed = [(min(last, lost), target) for target, last in self._positions.items() if last > confirmed]
        return {"after": self._after, "count": len(missed)}, b"".join(outgoing.notice(*each) for each in missed)


def _targets(frame: Reader) -> list[Target]:
    """The rooms or the namespace that an operation addresses. Empty if it concerns only this worker's sockets."""
    kind = frame.u8()
    if not _BROADCAST <= kind <= _PUBLISH:
        return []
    if kind == _PUBLISH:
        frame.u32()
    if kind in (_PUBLISH, _BROADCAST_ACK):
        frame.u64()
    namespace = frame.text()
    rooms = (frame.text(),) if kind == _PUBLISH else frame.items(frame.text)
    frame.items(frame.blob)
    flags = frame.u8()
    if flags & outgoing.OWN_SOCKETS:
        return []
    if flags & outgoing.FOR_REPLAY and rooms == ("",):
        rooms = ()
    return [Target(namespace, (room,)) for room in rooms] or [Target(namespace)]
