"""Holds back the clients' packets while a handler waits for a node to apply a join or a leave.

On a stock server `enter_room` waits for no I/O, so its handler goes on before any other starts. Applications rely on
that: they save the room in the session afterwards, or count its members.

Invariant: the socket's own connection is held until the wait ends. All others are held too, within a budget of time.
"""

import time
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager

from .._base.lock import Lock
from .._link.requests import new_future
from .connection import Scope

# While a handler awaits a join or a leave, all connections' packets are delayed. One such delay ends at the first tick
# after `_ONCE_SECONDS`. Once the delays add up to `_BURST_SECONDS`, they may take only `_SHARE` of the time.
_ONCE_SECONDS = 0.25
_BURST_SECONDS = 1.0
_SHARE = 0.1


class Gate:
    """Delays clients' packets while a handler awaits a join or a leave.

    A `Scope` identifies a connection. Callers wait for each future that a method yields, without the worker's lock.
    """

    def __init__(self, lock: Lock) -> None:
        self._lock = lock
        self._holds: dict[Scope, list[Future[None]]] = {}
        self._all: Future[None] | None = None
        self._changes = 0
        self._budget = _BURST_SECONDS
        self._budget_at = time.monotonic()

    @contextmanager
    def changing_rooms(self, scope: Scope) -> Iterator[None]:
        with self._lock:
            self._changes += 1
            if self._changes == 1 and self._account(_SHARE) > 0:
                self._all = new_future()
        try:
            with self._holding(scope):
                yield
        finally:
            with self._lock:
                self._changes -= 1
                if self._changes == 0:
                    self._release_all()

    def is_open(self, scope: Scope) -> bool:
        return self._all is None and scope not in self._holds

    def before_packet(self, scope: Scope) -> "Iterator[Future[None]]":
        while hold := self._all or next(iter(self._holds.get(scope, ())), None):
            yield hold

    def before_handler(self, scope: Scope) -> "Iterator[Future[None]]":
        """Yields the futures to wait for before a handler starts.

        Another handler may have begun a join or a leave since this handler's packet was let through. The connection's
        later packets wait too, to keep their order.
        """
        if self._all:
            with self._holding(scope):
                while hold := self._all:
                    yield hold

    def tick(self) -> None:
        if time.monotonic() >= self._budget_at + _ONCE_SECONDS:
            self._release_all()

    @contextmanager
    def _holding(self, scope: Scope) -> Iterator[None]:
        hold: Future[None] = new_future()
        with self._lock:
            self._holds.setdefault(scope, []).append(hold)
        try:
            yield
        finally:
            with self._lock:
                self._holds[scope].remove(hold)
                if not self._holds[scope]:
                    del self._holds[scope]
            hold.set_result(None)

    def _release_all(self) -> None:
        hold, self._all = self._all, None
        if hold:
            self._account(_SHARE - 1)
            hold.set_result(None)

    def _account(self, rate: float) -> float:
        """Updates and returns the time budget, in seconds, for delaying all connections during joins and leaves.

        `rate` is how much the budget has changed per second since the last call. It is negative during a delay.
        """
        since, self._budget_at = self._budget_at, time.monotonic()
        self._budget = min(_BURST_SECONDS, self._budget + max(-2 * _ONCE_SECONDS, rate * (self._budget_at - since)))
        return self._budget
