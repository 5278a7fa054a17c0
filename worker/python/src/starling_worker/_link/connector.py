"""Opens the links to other nodes if this instance's own node can tunnel them, and replaces tunnels that stall."""

from collections.abc import Container, Iterator

from .._base.errors import StarlingError
from .._base.options import Address, Options
from .._wire.incoming import Ended, Envelope, FromOne
from .attempts import Attempt, Probe
from .carrier import UNREACHABLE, CarriedLink, Carrier
from .link import AVOID_TICKS, Link

RETURNED = "returned"


class Connector:
    """Opens and replaces the links to other nodes, by tunnel or over TCP. The caller holds the worker's lock."""

    def __init__(self, options: Options) -> None:
        self._options = options
        # The tunnels through the most recent link to this instance's own node. That link may have ended.
        self._carrier: Carrier | None = None
        self._attempts: dict[Address, Attempt] = {}
        self._probes: dict[CarriedLink, Probe] = {}
        # Maps each link that is ending to its replacement: a tunnelled link for a TCP link, or the reverse.
        self._replacements: dict[Link, Link] = {}
        self._unopened: list[Link] = []

    @property
    def is_busy(self) -> bool:
        return bool(self._attempts or self._probes or self._replacements)

    @property
    def carrier(self) -> Carrier | None:
        """The tunnels through the link to this instance's own node, or None unless that link is open."""
        return self._carrier if self._carrier and self._carrier.home.failure is None else None

    def start_carrying(self, home: Link) -> None:
        if self.carrier is None:
            self._carrier = Carrier(home, self._options)

    def attempt(self, address: Address, node: object) -> bool:
        """Starts or continues to dial a node, by tunnel if possible.

        Returns false if the caller must dial it over TCP.
        """
        if self._carrier is None or not isinstance(node, int) or node == self._carrier.home.node:
            return False
        if address not in self._attempts and all(link.address != address for link in self._replacements):
            self._attempts[address] = Attempt(address, node, self._open_socket)
        return True

    def awaited(self) -> list[Address]:
        """The addresses of the nodes that are being dialled, unless the attempt has taken too long to keep waiting."""
        return [address for address, attempt in self._attempts.items() if attempt.ticks <= AVOID_TICKS]

    def receive(self, envelope: Envelope) -> CarriedLink | None:
        """Handles a message about a tunnelled link. Returns that link, or None if it had already ended."""
        link = self._carrier.find(envelope.link) if self._carrier else None
        if link and not isinstance(envelope, FromOne):
            link.note(envelope)
            if link.should_give_way and link.reached is not None and link not in self._probes:
                self._probes[link] = Probe(link.address, link.reached, self._open_socket)
            elif isinstance(envelope, Ended) and envelope.cause == UNREACHABLE:
                # Keep dialling. If UDP is blocked, a node drops out of the cluster, but may still respond over TCP.
                self.attempt(link.address, link.node)
        return link

    def tick(self) -> None:
        for attempt in self._attempts.values():
            attempt.tick()
        for link, probe in [*self._probes.items()]:
            probe.tick()
            if not link.should_give_way:
                self._probes.pop(link).end()
            elif replacement := probe.advance():
                del self._probes[link]
                self._replacements[link] = replacement
                link.fail(StarlingError("timeout", "it has stalled over QUIC, and a link over TCP replaces it"))

    def replace(self, link: Link, carried: CarriedLink) -> None:
        """Ends a TCP link. Its replacement is the tunnelled link `carried`, which has not sent `HELLO` yet."""
        self._replacements[link] = carried
        link.fail(StarlingError(RETURNED, "a link over QUIC replaces it"))

    def take_outcomes(self, links: Container[Link]) -> Iterator[Link]:
        """Yields the link from each finished attempt to dial a node, and each link that replaces an ended one.

        Unless a link has failed, the caller must send its `HELLO` before taking the next.
        """
        for replaced in [link for link in self._replacements if link not in links]:
            yield self._replacements.pop(replaced)
        for address, attempt in [*self._attempts.items()]:
            if link := attempt.advance(self.carrier):
                self._attempts.pop(address).end(link)
                yield link

    def take_unopened(self) -> list[Link]:
        """The new TCP links since the last call. The caller must open their sockets."""
        unopened, self._unopened = self._unopened, []
        return unopened

    def take_ended(self) -> list[CarriedLink]:
        return self._carrier.take_ended() if self._carrier else []

    def stop(self) -> None:
        while self._attempts:
            self._attempts.popitem()[1].end()
        while self._probes:
            self._probes.popitem()[1].end()
        while self._replacements:
            self._replacements.popitem()[1].fail(StarlingError("closed", "the worker has stopped"))

    def _open_socket(self, address: Address) -> Link:
        self._unopened.append(Link(address, self._options))
        return self._unopened[-1]
