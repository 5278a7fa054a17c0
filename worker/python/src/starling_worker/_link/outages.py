"""Distinguishes the loss of one link from the loss of all, for `partial` in `HELLO`.

A node disconnects the clients that missed a partially linked worker's broadcasts. A worker that lost every link, as
after a long pause, must not cause that on all nodes.
"""

from collections.abc import Iterable
from concurrent.futures import Future

from .._wire.incoming import Reply


class Outages:
    def __init__(self) -> None:
        self._probes: list[list[Future[Reply]]] = []
        self._total: set[object] = set()

    def link_ended(self, syncs: "list[Future[Reply]]") -> None:
        """`syncs` are on the other links, which may also have ended without the worker having noticed yet."""
        self._probes.append(syncs)

    def linked(self, node: object) -> None:
        self._total.discard(node)

    def settle(self, unlinked: Iterable[object]) -> bool:
        """Evaluates the syncs. The worker may dial only if this returns true."""
        while self._probes:
            syncs = self._probes[0]
            if not any(sync.done() and not sync.exception() for sync in syncs):
                if not all(sync.done() for sync in syncs):
                    return False
                self._total.update(unlinked)
            del self._probes[0]
        return True

    def is_partial(self, node: object) -> bool:
        return node is not None and node not in self._total
