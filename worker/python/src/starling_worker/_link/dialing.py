"""Opens a link to each node that has none, and replaces the links that end."""

import time
from collections.abc import Callable

from .._base.errors import StarlingError
from .._base.options import Options
from .._wire.fields import Json
from .connector import RETURNED, Connector
from .discovery import Discovery
from .link import Link
from .links import Links
from .returns import Returns


class Dialing:
    """Opens a link to each node that has none.

    The caller holds the worker's lock. `greet` gets each new link, and adds it to `links`.
    """

    def __init__(
        self,
        options: Options,
        links: Links,
        greet: Callable[[Link], None],
        report: Callable[[Link, StarlingError], None],
    ) -> None:
        self.discovery = Discovery(options.seeds)
        self.connector = Connector(options)
        self._options = options
        self._links = links
        self._greet = greet
        self._report = report
        self._returns = Returns(links, self.connector)
        # Whether to search for nodes to dial. That visits every node, so it runs only after a change, and at each tick
        # while a node has no link.
        self._must_search = True

    def new_links(self) -> list[Link]:
        """The links that need a socket now."""
        self._returns.advance()
        if not (self._must_search or self.connector.is_busy):
            return []
        self._must_search = False
        due = self.discovery.due([*self._links], time.monotonic())
        links = [Link(at, self._options) for at in due if not self.connector.attempt(at, self.discovery.node_at(at))]
        for link in links:
            self._add(link)
        for link in self.connector.take_outcomes([*self._links]):
            if link.failure:
                self._note_failure(link)
            else:
                self._add(link)
        return links + self.connector.take_unopened()

    def has_tried_all(self) -> bool:
        """Whether each known node is linked, has failed once, or does not respond."""
        dialing = [link.address for link in self._links if not link.ready and not link.silent]
        return not self._must_search and all(map(self.discovery.is_failing, dialing + self.connector.awaited()))

    def tick(self) -> None:
        self._must_search |= bool(self.discovery.unlinked()) or not any(link.ready for link in self._links)
        self.connector.tick()
        self._returns.tick()

    def on_welcome(self, link: Link, settings: Json) -> None:
        link.expect_pings(settings["ping_ms"] / 1000)
        if settings["carries"]:
            self.connector.start_carrying(link)

    def on_cluster(self, link: Link, cluster: Json) -> None:
        self.discovery.update(link, cluster)
        self._must_search = True

    def remove(self, link: Link) -> None:
        self._must_search = True
        self._note_failure(link)
        self._links.remove(link)

    def _add(self, link: Link) -> None:
        self.discovery.dialing(link)
        self._greet(link)

    def _note_failure(self, link: Link) -> None:
        if link.failure and link.failure.code != RETURNED:
            self._report(link, link.failure)
        self.discovery.link_ended(link, time.monotonic())
