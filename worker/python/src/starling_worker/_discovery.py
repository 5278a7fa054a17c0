"""Decides which addresses to dial, and when."""

import random
from collections.abc import Collection

from ._link import Link
from ._options import Address
from ._wire import Json

_FIRST_DELAY = 0.2
_MAX_DELAY = 5.0


class Discovery:
    def __init__(self, seed: Address) -> None:
        self._seed = seed
        self._views: dict[Link, dict[Address, object]] = {}
        self._nodes: dict[Address, object] = {}
        self._delays: dict[Address, float] = {}
        self._not_before: dict[Address, float] = {}

    def update(self, link: Link, cluster: Json) -> None:
        """Records the nodes that one node reports. The worker links to every node that any node reports."""
        nodes = (node for node in cluster["nodes"] if node["admin"])
        self._views[link] = {Address.from_url(f"http://{node['admin']}"): node["node"] for node in nodes}
        self._delays.pop(link.address, None)
        self._merge()

    def link_ended(self, link: Link, now: float) -> None:
        delay = self._delays.get(link.address, _FIRST_DELAY)
        self._delays[link.address] = min(2 * delay, _MAX_DELAY)
        self._not_before[link.address] = now + random.uniform(delay / 2, delay)
        self._views.pop(link, None)
        # The last list outlives the last link, because the seed may be gone for good.
        if self._views:
            self._merge()

    def due(self, links: Collection[Link], now: float) -> list[Address]:
        linked = {link.node for link in links if link.node is not None}
        wanted = {address for address, node in self._nodes.items() if node not in linked}
        # The seed can be a load balancer or a second name of a node, and a second link to a node replaces the first.
        if not linked:
            wanted.add(self._seed)
        wanted -= {link.address for link in links}
        return [address for address in wanted if self._not_before.get(address, now) <= now]

    def is_failing(self, address: Address) -> bool:
        """Whether a link to the address has ended and no later one has succeeded."""
        return address in self._delays

    def _merge(self) -> None:
        self._nodes = {address: node for view in self._views.values() for address, node in view.items()}
        for address in self._not_before.keys() - self._nodes.keys() - {self._seed}:
            self._delays.pop(address, None)
            del self._not_before[address]
