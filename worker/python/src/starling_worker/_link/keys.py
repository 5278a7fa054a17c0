"""The routing keys (`workers.route_by`) that this worker holds. All clients with the same key go to its holder.

Invariants:
- The worker holds a key from the first `CLAIM` frame for it, until it has finished with every connection that has it.
- A node grants a key to one worker only after all others have reported that they do not hold it.
- An old worker that still serves its clients after a deploy holds an unused key for `_KEEP_SECONDS` more, unless a node
  requests it. The key's only client can then reconnect to the same worker.
"""

import math
import time
from dataclasses import dataclass, field

from .._wire import outgoing
from .._wire.incoming import Claim, Grant, KeyFrame, Vacate
from .link import Link

_KEEP_SECONDS = 10


@dataclass(eq=False, slots=True)
class Hold:
    key: str
    claims: int = 0
    number: int | None = None
    """The number of the grant with which a node first assigned the routing key to this worker. None until then."""
    vacates: list[tuple[Link, Vacate]] = field(default_factory=list)
    """The nodes' unanswered requests to give up the key.

    Each is answered when the worker no longer holds the key or, with `may_keep`, as soon as the key is granted to it.
    """


class Keys:
    def __init__(self) -> None:
        self._holds: dict[str, Hold] = {}
        self._claims: dict[tuple[Link, int], list[tuple[str, Hold]]] = {}
        self._highest = 0
        self._is_keeping = False
        # The routing keys that this worker still holds without a connection, each with its expiry time.
        self._unclaimed: dict[Hold, float] = {}

    @property
    def count(self) -> int:
        return len(self._holds)

    def keep(self, is_on: bool) -> None:
        """Sets whether this worker keeps a routing key for a while after the key's last connection has ended."""
        self._is_keeping = is_on
        self.tick()

    def tick(self) -> None:
        now = time.monotonic() if self._is_keeping else math.inf
        for hold in [hold for hold, end in self._unclaimed.items() if end <= now]:
            self._end(hold)

    def receive(self, link: Link, frame: KeyFrame) -> None:
        hold = self._holds.get(frame.key)
        match frame:
            case Claim():
                hold = self._holds[frame.key] = hold or Hold(frame.key)
                hold.claims += 1
                self._unclaimed.pop(hold, None)
                self._claims.setdefault((link, frame.conn), []).append((frame.namespace, hold))
                link.send(outgoing.claimed(frame.conn, frame.key, granted=hold.number is not None))
            case Vacate() if hold:
                hold.vacates.append((link, frame))
            case Vacate():
                link.send(outgoing.vacated(frame.request, self._highest))
            case Grant():
                self._highest = max(self._highest, frame.number)
                if hold and hold.number is None:
                    hold.number = frame.number
        if hold and hold.number is not None:
            for waiting, vacate in hold.vacates:
                if vacate.may_keep:
                    waiting.send(outgoing.kept(vacate.request))
            hold.vacates = [(waiting, vacate) for waiting, vacate in hold.vacates if not vacate.may_keep]
            if hold.vacates and hold.claims == 0:
                self._end(hold)

    def claimed_by(self, link: Link, conn: int) -> tuple[tuple[str, Hold], ...]:
        """The `workers.route_by` keys that a connection has claimed, each with its namespace."""
        return tuple(self._claims.get((link, conn), ()))

    def claimants(self, link: Link) -> list[int]:
        return [conn for each, conn in self._claims if each is link]

    def release(self, link: Link, conn: int) -> None:
        for _, hold in self._claims.pop((link, conn), ()):
            hold.claims -= 1
            if hold.claims > 0:
                continue
            if self._is_keeping and hold.number is not None and not hold.vacates:
                self._unclaimed[hold] = time.monotonic() + _KEEP_SECONDS
            else:
                self._end(hold)

    def _end(self, hold: Hold) -> None:
        del self._holds[hold.key]
        self._unclaimed.pop(hold, None)
        for waiting, vacate in hold.vacates:
            waiting.send(outgoing.vacated(vacate.request, self._highest))
