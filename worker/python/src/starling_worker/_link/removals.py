"""Tracks "removals": the bulk joins, leaves and disconnects of other workers and emitters, as announced by the nodes.

The worker lists them in a "stamp" (an `AFTER` frame) before its next operation, and a node applies that operation only
after them.

Invariant: a stamp lists only removals that were announced before its operation was issued, so no two stamps wait for
each other.
"""

import time
from collections.abc import Iterable
from typing import NamedTuple

from .._wire import outgoing

# For how long (as on the nodes) the worker remembers another worker's bulk join, leave or disconnect. Until then, it
# lists that operation on each new link, so that the node applies it before this worker's operations.
_NAMED_SECONDS = 600
_MAX_SENDERS = 1024


class _Removal(NamedTuple):
    position: int
    version: int
    noted_at: float


class Removals:
    def __init__(self) -> None:
        # The last bulk join, leave or disconnect of each other worker or emitter, oldest first.
        self._latest: dict[int, _Removal] = {}
        self._version = 0
        self._stamped = 0

    @property
    def is_stamp_due(self) -> bool:
        return self._stamped < self._version

    def note(self, removals: Iterable[tuple[int, int]]) -> None:
        for sender, position in removals:
            if sender in self._latest and position <= self._latest[sender].position:
                continue
            self._version += 1
            self._latest.pop(sender, None)
            self._latest[sender] = _Removal(position, self._version, time.monotonic())
            if len(self._latest) > _MAX_SENDERS:
                del self._latest[next(iter(self._latest))]

    def take_stamp(self) -> bytes:
        """Returns the `AFTER` frame to send before the next operation, or no bytes if none is needed.

        It lists the bulk joins, leaves and disconnects that the nodes have announced since the last call.
        """
        stamped, self._stamped = self._stamped, self._version
        return self._since(stamped) if stamped < self._version else b""

    def whole_stamp(self) -> bytes:
        """Returns the `AFTER` frame for a new link, which did not get the earlier ones.

        It makes the node first apply all recent bulk joins, leaves and disconnects of other workers and emitters.
        """
        oldest = time.monotonic() - _NAMED_SECONDS
        self._latest = {sender: each for sender, each in self._latest.items() if each.noted_at >= oldest}
        return self._since(0)

    def _since(self, version: int) -> bytes:
        newer = [(sender, each.position) for sender, each in self._latest.items() if each.version > version]
        return outgoing.after(newer) if newer else b""
