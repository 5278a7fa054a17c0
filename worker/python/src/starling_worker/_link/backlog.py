"""Keeps a worker's numbered operations until every node has confirmed them, so that a new link can resend them.

Invariant: if an operation is dropped before a node has confirmed it, the `lost` field of the next `HELLO` to that node
reports it.
"""

import math
from collections import deque
from dataclasses import dataclass
from typing import NamedTuple

from .._wire import outgoing
from .._wire.fields import Json
from .losses import Losses

_MAX_BYTES = 32 << 20
_SEGMENT_BYTES = 64 << 10
# How long operations are kept for a node that has no link: 30 s of the worker's running time.
_ABSENT_TICKS = 120
# Once the worker stops keeping operations for an unlinked node, it still records for this long (5 min) which rooms the
# dropped operations addressed. If the node reconnects, it can then close just the connections in those rooms.
_RECORD_TICKS = 1200
_MAX_NOTICE_BYTES = 4 << 20
# The worker requests confirmations of its operations only once a second, because each wakes it and the nodes. While the
# backlog exceeds `_CONFIRM_SHARE` of its size limit, it requests them at every tick.
_CONFIRM_TICKS = 4
_CONFIRM_SHARE = 1 / 64


class Mark(NamedTuple):
    """The sequence numbers of this worker's latest operations at one moment."""

    last: int = 0
    shared: int = 0
    """The sequence number of the last operation for all nodes, except broadcasts with an ack."""
    visible: int = 0
    """The sequence number of the last broadcast or bulk operation, whose loss can affect other workers' clients."""


@dataclass(slots=True)
class _Receiver:
    confirmed: Mark
    until: float
    """The last tick at which operations are kept for this node. Infinite while it has a link."""


class Backlog:
    def __init__(self, max_buffer: int) -> None:
        """`max_buffer` is the size of a link's output buffer, into which the whole backlog must fit."""
        self._max_bytes = self._capacity = min(_MAX_BYTES, max_buffer // 2)
        self._receivers: dict[object, _Receiver] = {}
        self._segments: deque[tuple[bytearray, Mark]] = deque()
        self._size = 0
        self._recent = bytearray()
        self._last = self._shared = self._visible = 0
        self._dropped = Mark()
        self._losses = Losses(min(_MAX_NOTICE_BYTES, max_buffer // 4))
        self._ticks = 0
        # The last tick at which at most one node had a link.
        self._cut_off_at = 0

    @property
    def is_intact(self) -> bool:
        """Whether, for at least one node, the backlog has every broadcast and bulk operation that it has not confirmed.

        Nodes that have had no link for more than `_ABSENT_TICKS` do not count.
        """
        return any(each.confirmed.last >= self._dropped.visible for each in self._awaited())

    @property
    def is_confirmation_due(self) -> bool:
        """Whether to request at this tick that the nodes confirm the operations that they have received."""
        return self._ticks % _CONFIRM_TICKS == 0 or self._size > _CONFIRM_SHARE * self._max_bytes

    def limit_to(self, max_bytes: int) -> None:
        """Sets the backlog's size limit from the node's memory budget, up to the capacity given at construction."""
        self._max_bytes = min(self._capacity, max_bytes)

    def keep(self, position: int, frame: bytes, *, shared: bool, visible: bool, stamp: bytes = b"") -> None:
        """Stores an operation for resending.

        It is dropped instead if no node is known yet, because it then concerns no client.
        """
        self._last = position
        if shared:
            self._shared = position
        if not self._receivers:
            self._dropped = Mark(position, self._shared)
            return
        if visible:
            self._visible = position
        self._recent += stamp
        self._recent += outgoing.resent(position)
        self._recent += frame
        if len(self._recent) >= _SEGMENT_BYTES:
            self.seal()

    def seal(self) -> Mark:
        """Closes the current segment of frames, and returns the sequence numbers at its end.

        Drops the oldest segments while no node needs them or the backlog exceeds its size limit.
        """
        mark = Mark(self._last, self._shared, self._visible)
        if self._recent:
            self._segments.append((self._recent, mark))
            self._size, self._recent = self._size + len(self._recent), bytearray()
        confirmed = min((each.confirmed.last for each in self._awaited()), default=math.inf)
        while self._segments and (self._segments[0][1].last <= confirmed or self._size > self._max_bytes):
            frames, self._dropped = self._segments.popleft()
            self._size -= len(frames)
            if self._is_missed(self._dropped):
                self._losses.add(bytes(frames))
            else:
                self._losses.forget(self._dropped.visible)
        return mark

    def listed(self, node: object) -> None:
        """Starts to keep operations for a node that has never had a link."""
        if node not in self._receivers:
            self.unlinked(node)

    def linked(self, node: object, dialed: Mark, stamp: bytes = b"") -> tuple[Json, bytes]:
        """Returns the `backlog` field of a new link's `HELLO`, and the unconfirmed frames to resend after it.

        `dialed` has the worker's sequence numbers from when the link was created. Later operations are not resent,
        because they are already in the link's output buffer.

        `stamp` is an `AFTER` frame, which lists the other workers' bulk operations that the node must apply first. It
        is sent if the backlog has dropped frames that the node lacks, as those may have included `AFTER` frames.
        """
        confirmed, dropped = self._confirmed_by(node), min(self._dropped, dialed)
        self._receivers[node] = _Receiver(confirmed, math.inf)
        lost = dropped.visible if dropped.visible > confirmed.last else 0
        resent = b"".join(frames for frames, end in self._segments if confirmed.last < end.last <= dialed.last)
        if dropped.last > confirmed.last:
            resent = stamp + resent
        backlog: Json = {"after": max(confirmed.shared, dropped.shared), "lost": lost}
        if not lost:
            return backlog, resent
        notices, run = self._losses.between(confirmed.last, lost)
        return {**backlog, "notices": notices}, run + resent

    def unlinked(self, node: object) -> None:
        self._receivers[node] = _Receiver(self._confirmed_by(node), self._ticks + _ABSENT_TICKS)

    def can_resend(self, node: object) -> bool:
        """Whether the backlog still has every broadcast and bulk operation that the node has not confirmed."""
        self.seal()
        return self._dropped.visible <= self._confirmed_by(node).last

    def lacks_any(self, node: object) -> bool:
        return self._last > self._confirmed_by(node).last

    def lacks_visible(self, node: object) -> bool:
        return self._visible > self._confirmed_by(node).last

    def confirm(self, node: object, mark: Mark) -> None:
        self._receivers[node].confirmed = mark

    def tick(self) -> None:
        self._ticks += 1
        if sum(each.until == math.inf for each in self._receivers.values()) < 2:
            self._cut_off_at = self._ticks
        self.seal()

    def _is_missed(self, end: Mark) -> bool:
        """Whether a node that may still reconnect has not confirmed all broadcasts and bulk operations up to `end`.

        While the worker has at most one link, it may itself be partitioned, so it expects every node to reconnect.
        """
        lacking = (each for each in self._receivers.values() if each.confirmed.last < end.visible)
        return any(self._ticks <= max(each.until, self._cut_off_at) + _RECORD_TICKS for each in lacking)

    def _confirmed_by(self, node: object) -> Mark:
        return self._receivers[node].confirmed if node in self._receivers else Mark()

    def _awaited(self) -> list[_Receiver]:
        return [each for each in self._receivers.values() if self._ticks <= each.until]
