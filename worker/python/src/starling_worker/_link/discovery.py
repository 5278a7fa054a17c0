"""Decides which addresses to dial, and when."""

import random
from collections import Counter
from collections.abc import Collection, Sequence
from functools import partial

from .._base.errors import StarlingError
from .._base.notices import Notices
from .._base.options import Address
from .._wire.fields import Json
from .link import Link

_FIRST_DELAY = 0.2
# The longest delay between dials. It is below the 3 s that a starting node waits for workers before admitting clients.
_MAX_DELAY = 2.0

WRONG_NODE = "wrong_node"
_REMEDY = "Set server.admin_listen or server.admin_url on each node to an address of its own that workers can reach"


class Discovery:
    def __init__(self, seeds: Sequence[Address]) -> None:
        self._seeds = seeds
        self._views: dict[Link, tuple[set[tuple[Address, object]], list[str]]] = {}
        self._nodes: dict[Address, object] = {}
        self._peers: set[str] = set()
        self._reached: dict[Link, object] = {}
        # The admin address of this instance's own node. It is preferred to the worker port that other nodes list for
        # that node.
        self._home: dict[object, Address] = {}
        self._notices = Notices()
        self._delays: dict[Address, float] = {}
        self._not_before: dict[Address, float] = {}

    def peers(self) -> list[str]:
        """The ids of the workers that the nodes reported last."""
        return sorted(self._peers)

    def addresses(self) -> list[Address]:
        return list(self._nodes)

    def unlinked(self) -> set[object]:
        return set(self._nodes.values()) - set(self._reached.values())

    def node_at(self, address: Address) -> object:
        """The node that a new link to `address` must reach.

        None allows any node, as for a seed address while no node is linked.
        """
        return None if address in self._seeds and not self._reached else self._nodes.get(address)

    def dialing(self, link: Link) -> None:
        link.on_upgrade = partial(self._verify, link, self.node_at(link.address))

    def update(self, link: Link, cluster: Json) -> None:
        """Records the nodes that one node reports. The worker links to every node that any node reports."""
        nodes = (node for node in cluster["nodes"] if node["admin"])
        listed = {(self._seeds[0].of_peer(node), node["node"]) for node in nodes}
        self._home = self._home or {node: at for at, node in listed if node == link.node and not at.is_worker_port}
        listed = {(self._home.get(node, at) if at.is_worker_port else at, node) for at, node in listed}
        self._views[link] = listed, cluster.get("workers", [])
        self._delays.pop(link.address, None)
        self._merge()

    def link_ended(self, link: Link, now: float) -> None:
        delay = self._delays.get(link.address, _FIRST_DELAY)
        self._delays[link.address] = min(2 * delay, _MAX_DELAY)
        self._not_before[link.address] = now + random.uniform(delay / 2, delay)
        self._views.pop(link, None)
        self._reached.pop(link, None)
        # Keep the node list when the last link ends, because the seed addresses may be gone for good.
        if self._views:
            self._merge()

    def due(self, links: Collection[Link], now: float) -> list[Address]:
        linked = {link.node for link in links if link.node is not None}
        wanted = {address for address, node in self._nodes.items() if node not in linked}
        # Dial the seed addresses only while no node is linked. A seed may lead to a linked node, as a load balancer
        # can, and a second link to a node replaces the first.
        if not linked:
            wanted.update(self._seeds)
        wanted -= {link.address for link in links}
        return [address for address in wanted if self._not_before.get(address, now) <= now]

    def is_failing(self, address: Address) -> bool:
        """Whether a link to the address has ended and no later one has succeeded."""
        return address in self._delays

    def _verify(self, link: Link, expected: object, node: int) -> None:
        if is_misled := expected not in (None, node):
            self._notices.once(
                f"Cannot link to node {expected}: its address {link.address} leads to node {node}. {_REMEDY}"
            )
        if is_misled or node in self._reached.values():
            raise StarlingError(WRONG_NODE, f"the address leads to node {node}")
        self._reached[link] = node

    def _merge(self) -> None:
        listed = {entry for entries, _ in self._views.values() for entry in entries}
        self._peers = {peer for _, peers in self._views.values() for peer in peers}
        self._nodes = dict(listed)
        for address, count in Counter(address for address, _ in listed).items():
            if count > 1:
                self._nodes.pop(address, None)
                self._notices.once(f"Cannot link to every node: several have the address {address}. {_REMEDY}")
        for address in self._not_before.keys() - self._nodes.keys() - set(self._seeds):
            self._delays.pop(address, None)
            del self._not_before[address]
