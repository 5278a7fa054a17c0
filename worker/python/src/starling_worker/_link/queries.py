"""Sends `count` and `presence` to a node, after this worker's earlier changes have taken effect on all nodes.

A query waits for its turn, then for a `SYNC` on each link with unconfirmed changes, and then for a node's reply. Calls
with equal arguments share a query only while it waits for its turn, so no call gets a result that is older than itself.

Time is counted in ticks, so that a blocked worker does not mistake its own pause for a silent node.
"""

from collections import OrderedDict
from concurrent.futures import Future
from dataclasses import dataclass, field
from functools import partial
from weakref import WeakKeyDictionary

from .._base.errors import StarlingError
from .._wire import outgoing
from .._wire.fields import Json
from .._wire.incoming import Reply
from .._wire.presence import Query
from .link import TICK_SECONDS, Link
from .links import Links
from .requests import Until, new_future

# The ages at which an unanswered `count` or `presence` query is also sent to one more node. From the first age on, the
# query no longer waits for the nodes to confirm this worker's room changes.
_RETRY_TICKS = (3, 5)
_DEADLINE_TICKS = 7
# The longest that the queried node waits for the other nodes' results.
_PEER_TICKS = 4

_MAX_RUNNING = 32
_MAX_WAITING = 100_000
# The most unanswered queries on one link. It stays below 64, at which a node stops reading the link.
_MAX_PER_LINK = 48


@dataclass(slots=True)
class _Progress:
    """The query state of one link.

    The worker sends `SYNC` to learn that the node has applied its room changes. `requested` counts the changes before
    the last `SYNC` sent, and `confirmed` those before the last one answered. `queries` counts the unanswered queries.
    """

    requested: int = 0
    confirmed: int = 0
    queries: int = 0


@dataclass(eq=False, slots=True)
class _Call:
    query: Query
    since: int
    results: "list[Future[Json]]" = field(default_factory=list)
    changes: dict[Link, int] = field(default_factory=dict)
    """For each link, the count of room changes that its node must have applied for the result to be current."""
    tried: set[Link] = field(default_factory=set)
    unanswered: int = 0
    failure: StarlingError | None = None


class Queries:
    """Schedules the `count` and `presence` queries. The caller holds the worker's lock."""

    def __init__(self, links: Links) -> None:
        self._links = links
        self._ticks = 0
        self._waiting: OrderedDict[Query, _Call] = OrderedDict()
        self._running: list[_Call] = []
        self._progress: WeakKeyDictionary[Link, _Progress] = WeakKeyDictionary()

    def submit(self, query: Query) -> "Future[Json]":
        result: Future[Json] = new_future()
        if call := self._waiting.get(query):
            call.results.append(result)
        elif len(self._waiting) < _MAX_WAITING:
            self._waiting[query] = _Call(query, self._ticks, [result])
            self._advance()
        else:
            raise StarlingError("overflow", f"{_MAX_WAITING} calls of count and presence are already waiting")
        return result

    def tick(self) -> None:
        self._ticks += 1
        overdue = [call for call in self._running if self._age(call) >= _DEADLINE_TICKS]
        if overdue:
            overdue += [call for call in self._waiting.values() if self._age(call) >= _DEADLINE_TICKS]
        for call in overdue:
            self._finish(call, StarlingError("timeout", "no node replied within 2 s"))
        self._advance()

    def _age(self, call: _Call) -> int:
        return self._ticks - call.since

    def _of(self, link: Link) -> _Progress:
        return self._progress.get(link) or self._progress.setdefault(link, _Progress())

    def _advance(self) -> None:
        for call in list(self._running):
            self._send(call)
        while len(self._running) < _MAX_RUNNING and (due := self._next_due()):
            self._start(due)
            self._send(due)

    def _next_due(self) -> _Call | None:
        """The next waiting query that may start.

        A query that is identical to a running one is held back, at most until the next tick, so that further identical
        calls can share its result.
        """
        for call in self._waiting.values():
            if self._age(call) or all(each.query != call.query for each in self._running):
                return call
        return None

    def _start(self, call: _Call) -> None:
        del self._waiting[call.query]
        self._running.append(call)
        if self._age(call) > 1:
            # Restart the query's timeout, because it has only waited behind other queries, and no node was slow.
            call.since = self._ticks
        for link in self._links:
            progress = self._of(link)
            if link.ready and link.changes > progress.confirmed:
                call.changes[link] = link.changes
                if link.changes > progress.requested and not link.silent:
                    progress.requested, request = link.changes, self._links.requests.next_id()
                    on_sync = partial(self._on_sync, progress, link.changes)
                    self._links.requests.send(link, request, outgoing.sync(request), on_sync, Until.LINK_END)

    def _on_sync(self, progress: _Progress, changes: int, outcome: Reply | StarlingError) -> None:
        if isinstance(outcome, Reply):
            progress.confirmed = max(progress.confirmed, changes)
        self._advance()

    def _send(self, call: _Call) -> None:
        """Sends the query to one more node if that is due."""
        age = self._age(call)
        retries = sum(age >= each for each in _RETRY_TICKS)
        if call.unanswered > retries:
            return
        behind = [link for link, changes in call.changes.items() if link.ready and self._of(link).confirmed < changes]
        if not retries and not all(link.silent for link in behind):
            return
        ready = [link for link in self._links if link.ready]
        untried = [link for link in ready if link not in call.tried]
        if not untried and not call.unanswered:
            self._finish(call, call.failure or StarlingError("unreachable", "no node is linked"))
        elif free := [link for link in untried if self._of(link).queries < _MAX_PER_LINK]:
            link = min(free, key=lambda each: (each in behind, max(each.quiet_ticks, 1), self._of(each).queries))
            has_silent = any(each.silent for each in ready)
            ticks = 1 if has_silent else max(1, min(_PEER_TICKS, _DEADLINE_TICKS - 1 - age))
            self._request(call, link, round(ticks * TICK_SECONDS * 1000), is_partial=has_silent or bool(behind))

    def _request(self, call: _Call, link: Link, timeout_ms: int, is_partial: bool) -> None:
        def on_reply(outcome: Reply | StarlingError) -> None:
            self._of(link).queries -= 1
            call.unanswered -= 1
            if isinstance(outcome, Reply):
                self._finish(call, {**outcome.result, "complete": False} if is_partial else outcome.result)
            else:
                call.failure = outcome
            self._advance()

        self._of(link).queries += 1
        call.unanswered += 1
        call.tried.add(link)
        request, encode = self._links.requests.next_id(), outgoing.list_users if call.query.limit else outgoing.count
        frame = encode(request, {**call.query.fields(), "timeout_ms": timeout_ms})
        self._links.requests.send(link, request, frame, on_reply, Until.LINK_END)

    def _finish(self, call: _Call, outcome: Json | StarlingError) -> None:
        """Completes all calls that share the query. If it has already finished, this does nothing."""
        if call in self._running:
            self._running.remove(call)
        elif self._waiting.get(call.query) is call:
            del self._waiting[call.query]
        results, call.results = call.results, []
        for result in results:
            if isinstance(outcome, StarlingError):
                result.set_exception(StarlingError(outcome.code, outcome.message))
            else:
                result.set_result(outcome)
