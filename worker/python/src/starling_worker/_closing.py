"""The steps of a graceful close: the clients leave, their handlers finish, and the nodes confirm the output."""

import logging
import math
import time
from concurrent.futures import Future

from ._base.errors import StarlingError
from ._events.dispatch import Dispatcher
from ._events.statuses import Statuses
from ._link.links import Links
from ._link.requests import new_future
from ._wire import outgoing
from ._wire.incoming import Reply

log = logging.getLogger("starling_worker")

_GRACE_SECONDS = 5
# The end of the grace period is for the nodes to confirm the output, even if handlers still run.
_FLUSH_SECONDS = 1
# How long the close waits for the links over which the worker must resend operations.
_RELINK_SECONDS = 3


class Closing:
    """The caller holds the worker's lock. `drained` completes before the links end, and `stopped` after that."""

    def __init__(self, links: Links, dispatcher: Dispatcher, statuses: Statuses) -> None:
        self.drained: Future[None] = new_future()
        self.stopped: Future[None] = new_future()
        self._links = links
        self._dispatcher = dispatcher
        self._statuses = statuses
        self._deadline: float | None = None
        self._flushes: list[Future[Reply]] | None = None
        self._had_pages = False
        self._pages_deadline = math.inf
        self._relink_by: float | None = None
        self._ends_links = False
        self._is_unlinking = False

    @property
    def has_begun(self) -> bool:
        return self._deadline is not None

    @property
    def is_unlinking(self) -> bool:
        """Until then the worker goes on dialing, because a restarted node's clients need its last broadcasts."""
        return self._is_unlinking

    def begin(self, window: float, ends_links: bool, responses: float = math.inf) -> None:
        frame, now = outgoing.stop(round(window * 1000)), time.monotonic()
        self._pages_deadline = now + responses
        if self._deadline is None:
            self._deadline = now + window + _GRACE_SECONDS
            for link in self._links:
                link.send(frame)
        elif self.drained.done() and ends_links and not self._ends_links:
            self._deadline, self._flushes = now + _GRACE_SECONDS, None
        self._ends_links |= ends_links

    def abort(self) -> None:
        self._deadline, self._ends_links = time.monotonic(), True
        self.advance()

    def advance(self) -> None:
        if self._deadline is None or (self.drained.done() and not self._ends_links):
            return
        busy, seconds_left = self._dispatcher.busy_links(), self._deadline - time.monotonic()
        if self._ends_links and all(link.silent for link in busy):
            for link in self._links:
                if link.silent and link.ready:
                    log.warning("Closing without the silent node at %s, which may miss the last events", link.address)
                    link.fail(StarlingError("timeout", "the node is silent"))
        has_work = self._dispatcher.endings or self._statuses.is_busy() or self._awaits_link()
        if busy or (has_work and seconds_left > _FLUSH_SECONDS):
            self._flushes = None
        elif self._flushes is None:
            self._flushes = self._links.sync()
        elif seconds_left > _FLUSH_SECONDS and all(flush.done() for flush in self._flushes):
            # The handler of an open page request can still emit, so one more `SYNC` follows the end of the last.
            has_pages = any(not each.exception() and each.result().result.get("pages") for each in self._flushes)
            has_pages &= self._ends_links or time.monotonic() < self._pages_deadline
            if has_pages or self._had_pages:
                self._flushes = self._links.sync()
            self._had_pages = has_pages
        if seconds_left <= 0 or (self._flushes is not None and all(flush.done() for flush in self._flushes)):
            if not self.drained.done():
                self.drained.set_result(None)
            if self._ends_links:
                self._unlink()

    def _awaits_link(self) -> bool:
        if self._is_unlinking or not self._links.is_behind():
            return False
        self._relink_by = self._relink_by or time.monotonic() + _RELINK_SECONDS
        return time.monotonic() < self._relink_by

    def _unlink(self) -> None:
        self._is_unlinking = True
        self._links.stop_keeping()
        for link in self._links:
            link.fail(StarlingError("closed", "the worker has stopped"))
        is_overdue = self._deadline is not None and time.monotonic() >= self._deadline
        if not any(self._links) and (is_overdue or not self._dispatcher.busy_links()) and not self.stopped.done():
            self.stopped.set_result(None)
