"""The open links, arranged so that a frame for all of them costs the same for any number of carried ones."""

from collections.abc import Sequence

from .._wire import outgoing
from .link import Link


class Fanout:
    def __init__(self, links: Sequence[Link]) -> None:
        self._links = [*links]
        self._home = next((link.home for link in links if link.home), None)
        self.with_socket = [link for link in links if not link.home]
        self._direct = [link for link in self.with_socket if link is not self._home]

    def share(self, frames: bytes, skipped: Link | None) -> Sequence[Link]:
        """Sends one copy of whole frames for the home link and the carried ones. Returns the links that lack them."""
        rest = self._links
        if self._home and not (skipped and skipped.home):
            self._home.send(outgoing.to_all(frames, with_home=skipped is not self._home))
            rest = self._direct
        return [link for link in rest if link is not skipped] if skipped else rest
