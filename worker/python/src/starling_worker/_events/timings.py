"""Measures for the nodes' metrics how long the handlers run, and how long the process is busy or blocked.

An event name gets its own timings only if it has a handler. All other events count under the empty name.
"""

import time
from bisect import bisect_left
from collections.abc import Iterator
from typing import Any
from weakref import WeakSet

from .._link.link import Link
from .._session.faults import Faults, name_of
from .._session.sockets import Sockets
from .._wire import outgoing
from .._wire.fields import Json
from .blocked import BlockedTime
from .busy import BusyTime

_NAMES_MAX = 256
_BOUNDS = [2**power / 1000 for power in range(12)]
_REPORT_TICKS = 4


class _Durations:
    """A histogram of the running times of one event's handlers.

    The counters only increase, so reading needs no lock.
    """

    def __init__(self) -> None:
        self._buckets = [0] * (len(_BOUNDS) + 1)
        self._seconds = 0.0
        self._reported = self._buckets.copy(), 0.0

    def add(self, seconds: float) -> None:
        self._buckets[bisect_left(_BOUNDS, seconds)] += 1
        self._seconds += seconds

    def take(self) -> Json | None:
        """Returns the bucket counts and total time of the handler runs since the last call, if there were any."""
        old_buckets, old_seconds = self._reported
        if old_buckets == self._buckets:
            return None
        self._reported = buckets, seconds = self._buckets.copy(), self._seconds
        added = [new - old for new, old in zip(buckets, old_buckets, strict=True)]
        # Clamp the sum at zero, because an application's tests may replace the clock.
        return {"buckets": added, "micros": max(0, round((seconds - old_seconds) * 1e6))}


class Timings:
    def __init__(self, server: Any, sockets: Sockets) -> None:
        self._faults = Faults(server, sockets)
        self._server = server
        self._trigger = server._trigger_event
        self._other = _Durations()
        self._by_name = {"": self._other}
        self._links: WeakSet[Link] = WeakSet()
        self.blocked = BlockedTime()
        self._busy = BusyTime(has_own_thread=server.is_asyncio_based())
        self._ticks = 0

    def trigger_event(self, event: object, *args: Any) -> Any:
        """Replaces `Server._trigger_event`, which calls the handler of an event."""
        self.blocked.note_work()
        start, result = time.perf_counter(), None
        try:
            return (result := self._trigger(event, *args))
        except Exception as error:
            self._faults.note_exception(self._own_name(event), args, error)
            raise
        finally:
            self._record(event, args, start, result)

    async def trigger_event_async(self, event: object, *args: Any) -> Any:
        """Replaces `AsyncServer._trigger_event`."""
        self.blocked.note_work()
        start, result = time.perf_counter(), None
        try:
            return (result := await self._trigger(event, *args))
        except Exception as error:
            self._faults.note_exception(self._own_name(event), args, error)
            raise
        finally:
            self._record(event, args, start, result)

    def add_link(self, link: Link) -> None:
        self._links.add(link)
        link.send(outgoing.timings({"names": [*self._by_name], "busy_ms": 0}))

    def send_new_names(self) -> None:
        new = []
        for name in self._handled_names():
            is_valid = name != "*" and name_of(name) == name
            if is_valid and name not in self._by_name and len(self._by_name) <= _NAMES_MAX:
                self._by_name[name] = _Durations()
                new.append(name)
        if new:
            self._send_to_all({"names": new})

    def tick(self) -> None:
        """Once per second, sends the handlers' running times to one node, and the busy and blocked times to all."""
        self._ticks += 1
        if self._ticks % _REPORT_TICKS:
            return
        self.send_new_names()
        self._faults.send_unhandled()
        # Prefer a direct link to a tunnelled one. A directly linked node measures this worker's queueing delay, and
        # needs the handlers' times to name the event that causes it.
        usable = (link for link in self._links if link.ready and not link.silent)
        link = min(usable, key=lambda link: link.home is not None, default=None)
        if link and (handlers := [(name, runs) for name, times in self._by_name.items() if (runs := times.take())]):
            link.send(outgoing.timings({"handlers": handlers}))
        report = self._busy.take(self.blocked.take_delayed())
        if blocked := self.blocked.take():
            report["blocked_ms"] = min(round(blocked * 1000), 2**31)
        if report:
            self._send_to_all(report)

    def _own_name(self, event: object) -> str:
        """The name under which an event is timed.

        It is empty if no handler has that name, so clients cannot add names.
        """
        return event if isinstance(event, str) and (event in self._by_name or event == "connect") else ""

    def _record(self, event: object, args: tuple[Any, ...], start: float, result: object) -> None:
        may_be_ignored = result is None and self._server.namespace_handlers
        if result is self._server.not_handled or (may_be_ignored and self._faults.is_ignored_by_class(event, args)):
            self._faults.note_unhandled(event, args)
        else:
            durations = self._by_name.get(event, self._other) if isinstance(event, str) else self._other
            durations.add(time.perf_counter() - start)

    def _handled_names(self) -> Iterator[str]:
        # Other threads can register handlers, so each table is copied.
        for handlers in [*self._server.handlers.values()]:
            yield from (name for name in [*handlers] if isinstance(name, str))
        for namespace_class in {type(namespace) for namespace in [*self._server.namespace_handlers.values()]}:
            yield from (name.removeprefix("on_") for name in dir(namespace_class) if name.startswith("on_"))

    def _send_to_all(self, report: Json) -> None:
        for link in self._links:
            link.send(outgoing.timings(report))
