"""The open links, arranged so that a frame for all nodes costs the same for any number of tunnelled links."""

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
        """Sends `frames` once to this instance's node, for itself and all links that it tunnels.

        Returns the other links, on which the caller must send them. `skipped` gets nothing. If `skipped` is tunnelled,
        or no link is, this sends nothing and returns all links except `skipped`.
        """
        rest = self._links
        if self._home and not (skipped and skipped.home):
            self._home.send(outgoing.to_all(frames, with_home=skipped is not self._home))
            rest = self._direct
        return [link for link in rest if link is not skipped] if skipped else rest
