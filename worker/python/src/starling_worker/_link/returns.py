"""Replaces a link that has fallen back to TCP with a "carried" link again, because only those keep causal order.

A carried link is tunnelled through this instance's own node.

Invariant: the TCP link ends only when the carried link is open and nothing can be lost: the TCP link has never had a
client, no request on it awaits a response, and the backlog has every operation that its node has not confirmed.
"""

from dataclasses import dataclass

from .._base.errors import StarlingError
from .carrier import CarriedLink
from .connector import Connector
from .link import Link
from .links import Links

# The delay before the first attempt to replace a TCP link with a tunnel through this instance's node: 1 s. It doubles,
# up to about 4 min, each time such a tunnel soon falls back to TCP again.
_FIRST_WAIT_TICKS = 4
_MAX_WAIT_TICKS = 1024
# If a tunnelled link has not fallen back to TCP for this long (1 min), the backoff for replacing that node's TCP link
# with a tunnel starts from the beginning again.
_STABLE_TICKS = 240
# The backoff for opening a tunnel to a node: each failed dial adds a second, up to 10 s.
_RETRY_TICKS = 4
_MAX_RETRY_TICKS = 40


@dataclass(slots=True)
class _Attempt:
    wait: int
    due: int
    """The timer tick at which to try again to open a tunnel that replaces the TCP link."""
    failures: int = 0


class Returns:
    """Replaces TCP links with tunnels through this instance's node again. The caller holds the worker's lock."""

    def __init__(self, links: Links, connector: Connector) -> None:
        self._links = links
        self._connector = connector
        self._ticks = 0
        self._attempts: dict[Link, _Attempt] = {}
        self._dials: dict[Link, tuple[CarriedLink, _Attempt]] = {}
        # For each node, the tick at which a tunnelled link last replaced its TCP link, and the delay before that
        # attempt.
        self._recent: dict[object, tuple[int, int]] = {}

    def tick(self) -> None:
        self._ticks += 1
        if (carrier := self._connector.carrier) is None:
            return
        sockets = [link for link in self._links if link.ready and not link.home and link is not carrier.home]
        self._attempts = {link: self._attempts.get(link) or self._begin(link) for link in sockets}
        for link, attempt in self._attempts.items():
            is_due = self._ticks >= attempt.due and link not in self._dials
            if is_due and link.reached is not None and self._links.is_replaceable(link):
                self._dials[link] = carrier.dial(link.reached, link.address), attempt

    def advance(self) -> None:
        """Handles each finished attempt to open a tunnel: replaces the TCP link with it, or schedules a retry."""
        for link, (carried, attempt) in [*self._dials.items()]:
            if not (carried.accepted or carried.failure):
                continue
            del self._dials[link]
            if not carried.failure and carried.home.has_room and self._links.is_replaceable(link):
                self._recent[link.node] = self._ticks, attempt.wait
                self._connector.replace(link, carried)
            else:
                attempt.failures = attempt.failures + 1 if carried.failure else 1
                attempt.due = self._ticks + min(attempt.failures * _RETRY_TICKS, _MAX_RETRY_TICKS)
                carried.fail(StarlingError("closed", "the connection is not needed"))

    def _begin(self, link: Link) -> _Attempt:
        self._recent = {node: last for node, last in self._recent.items() if self._ticks - last[0] < _STABLE_TICKS}
        _, last_wait = self._recent.get(link.node, (0, 0))
        wait = min(2 * last_wait, _MAX_WAIT_TICKS) or _FIRST_WAIT_TICKS
        return _Attempt(wait, self._ticks + wait)
