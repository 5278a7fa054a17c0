"""The routing keys (`workers.route_by`) that this worker has. All clients with the same key go to that worker.

Invariants:
- The worker holds a key from the first `CLAIM` frame for it, until it has finished with every connection that has it.
- A node grants a key to one worker only after all others have reported that they do not have it.
- After its last connection a key is idle. The worker still gets its clients, but gives it up if a node requests that.
"""

from dataclasses import dataclass, field

from .._wire import outgoing
from .._wire.fields import Json
from .._wire.incoming import Claim, Grant, KeyFrame, Unclaim, Vacate
from .idle_keys import IdleKeys
from .link import Link

# The namespace of a claim for an HTTP request, or for a node's search for the key's worker.
_LOOKUP = "lookup"


@dataclass(eq=False, slots=True)
class Hold:
    key: str
    number: int | None
    """The number of the grant with which a node first assigned the routing key to this worker. None until then."""
    was_used: bool
    """Whether a connection has had the key until its end."""
    claims: int = 0
    lookups: int = 0
    """How many of the claims are lookups."""
    vacates: list[tuple[Link, Vacate]] = field(default_factory=list)
    """The nodes' unanswered requests to give up the key.

    Each is answered when the worker no longer holds the key or, with `may_keep`, as soon as the key is granted to it.
    """


class Keys:
    def __init__(self) -> None:
        self._holds: dict[str, Hold] = {}
        self._idle = IdleKeys()
        self._claims: dict[tuple[Link, int], list[tuple[str, Hold]]] = {}
        # The links whose nodes take `CONTESTED` and reports, each with its last report.
        self._reports: dict[Link, Json] = {}
        self._highest = 0

    @property
    def size(self) -> int:
        """The number of keys, held or idle."""
        return len(self._holds) + len(self._idle)

    @property
    def open(self) -> int:
        """The number of keys that a connection has."""
        return sum(hold.claims > hold.lookups for hold in list(self._holds.values()))

    def add_link(self, link: Link) -> None:
        """Adds a link whose `WELCOME` has `keys`."""
        self._reports[link] = {}

    def remove_link(self, link: Link) -> None:
        self._reports.pop(link, None)

    def report(self) -> None:
        """Sends the numbers of keys to the nodes that lack them."""
        if not self._reports:
            return
        count = self.open
        keys = {"open": count, "idle": self.size - count, "forgotten": self._idle.forgotten}
        for link in [link for link, last in self._reports.items() if last != keys]:
            link.send(outgoing.timings({"keys": keys}))
            self._reports[link] = keys

    def receive(self, link: Link, frame: KeyFrame) -> None:
        hold = self._holds.get(frame.key)
        match frame:
            case Claim():
                self._claim(link, frame)
            case Unclaim():
                claims = self._claims.get((link, frame.conn), [])
                if hold and ("", hold) in claims:
                    claims.remove(("", hold))
                    self._release(hold)
            case Vacate() if hold:
                hold.vacates.append((link, frame))
                if frame.may_keep and hold.number is None and link in self._reports:
                    link.send(outgoing.contested(frame.request))
            case Vacate(may_keep=True) if frame.key in self._idle:
                link.send(outgoing.kept(frame.request))
            case Vacate():
                self._idle.take(frame.key)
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

    def claimed_by(self, link: Link, conn: int) -> tuple[tuple[str, Hold], ...]:
        """The `workers.route_by` keys that a connection has claimed, each with its namespace."""
        return tuple(self._claims.get((link, conn), ()))

    def claimants(self, link: Link) -> list[int]:
        return [conn for each, conn in self._claims if each is link]

    def release(self, link: Link, conn: int) -> None:
        for namespace, hold in self._claims.pop((link, conn), ()):
            if namespace == _LOOKUP:
                hold.lookups -= 1
            else:
                hold.was_used = True
            self._release(hold)

    def _claim(self, link: Link, frame: Claim) -> None:
        hold = self._holds[frame.key] = self._holds.get(frame.key) or Hold(frame.key, *self._idle.take(frame.key))
        hold.claims += 1
        hold.lookups += frame.namespace == _LOOKUP
        self._claims.setdefault((link, frame.conn), []).append((frame.namespace, hold))
        link.send(outgoing.claimed(frame.conn, frame.key, granted=hold.number is not None))

    def _release(self, hold: Hold) -> None:
        hold.claims -= 1
        if hold.claims > 0:
            return
        del self._holds[hold.key]
        if hold.number is not None and not hold.vacates:
            self._idle.add(hold.key, hold.number, hold.was_used)
        for waiting, vacate in hold.vacates:
            waiting.send(outgoing.vacated(vacate.request, self._highest))
