"""Runs the handlers for a user's `online` and `offline` events, and reports their completion to the nodes.

Invariant: the handlers for one user run one after another, and the last report for a user is repeated until a node has
accepted it. If that node had stopped waiting for the report, it sends the user's present status again.
"""

import contextlib
import inspect
import time
from collections.abc import Callable, Generator
from dataclasses import dataclass
from typing import Any, Literal, TypeVar

from .._base.errors import StarlingError
from .._base.lock import Lock
from .._base.notices import Notices
from .._handshake.application import Application
from .._link.link import Link
from .._link.links import Links
from .._link.requests import Until
from .._session import flask_session
from .._wire import outgoing
from .._wire.incoming import Reply, Status
from .steps import Call, Calls

_REPEAT_SECONDS = 1
_MAX_REPORTS = 100_000


@dataclass(frozen=True)
class StatusEvent:
    """The argument of a handler for `online` or `offline`."""

    user: str
    online: bool


StatusName = Literal["online", "offline"]
Handler = TypeVar("Handler", bound=Callable[[StatusEvent], object])


@dataclass(eq=False, slots=True)
class _Report:
    status: Status
    succeeded: bool
    sent_at: float = 0
    unanswered: int = 0


class Statuses:
    """Runs the handlers for `online` and `offline`. The caller holds the worker's lock, except for `on`."""

    def __init__(self, application: Application, links: Links, lock: Lock) -> None:
        self._is_async: bool = application.server.is_asyncio_based()
        self._flask: Any = application.environ.get(flask_session.APP)
        self._links = links
        self._lock = lock
        self._handlers: dict[bool, list[Callable[[StatusEvent], object]]] = {True: [], False: []}
        # The users for whom handlers are running, each with the next status event that is waiting, if any.
        self._next: dict[str, tuple[Link, Status] | None] = {}
        self._reports: dict[str, _Report] = {}
        self._notices = Notices()

    def has_handlers(self) -> bool:
        return any(self._handlers.values())

    def copy_handlers(self, other: "Statuses") -> None:
        self._handlers = other._handlers

    def is_busy(self) -> bool:
        """Whether an `online` or `offline` handler is running, or its completion can still be reported to a node."""
        return bool(self._next or (self._reports and self._links.responsive()))

    def on(self, event: StatusName, handler: Handler | None) -> Handler | Callable[[Handler], Handler]:
        """Adds the handler, or without one returns a decorator."""
        if event not in ("online", "offline"):
            raise ValueError(f"the events are 'online' and 'offline', not {event!r}")

        def add(handler: Handler) -> Handler:
            if not callable(handler):
                raise TypeError("handler must be callable")
            if inspect.iscoroutinefunction(handler) and not self._is_async:
                raise TypeError("an async handler needs a socketio.AsyncServer")
            with self._lock:
                self._handlers[event == "online"].append(handler)
            return handler

        return add if handler is None else add(handler)

    def receive(self, link: Link, status: Status) -> Calls | None:
        """Queues an `online` or `offline` event. It replaces any event of the same user that is still queued.

        Returns the calls that run its handlers, or None if the user's handlers already run.
        """
        has_job = status.user in self._next
        if replaced := self._next.get(status.user):
            self._report(*replaced, succeeded=True)
        self._next[status.user] = link, status
        return None if has_job else self._drain(status.user)

    def tick(self) -> None:
        due, links = time.monotonic() - _REPEAT_SECONDS, self._links.responsive()
        for report in self._reports.values():
            # Resend the report that a status handler has finished only after all nodes have replied, because a node
            # that gets it twice repeats the status event.
            if report.sent_at <= due and not report.unanswered:
                self._send(report, links)

    def _drain(self, user: str) -> Calls:
        while True:
            with self._lock:
                entry = self._next.pop(user)
                if entry is None:
                    return
                self._next[user] = None
                link, status = entry
                handlers = list(self._handlers[status.online])
            succeeded = True
            for handler in handlers:
                succeeded &= yield from self._run(handler, StatusEvent(user, status.online))
            with self._lock:
                self._report(link, status, succeeded)

    def _run(self, handler: Callable[[StatusEvent], object], event: StatusEvent) -> Generator[Call, None, bool]:
        """Runs one handler. Returns false if it has raised an exception, which the code that makes the call logs."""
        returned = False

        def call() -> None:
            nonlocal returned
            with self._flask.app_context() if self._flask else contextlib.nullcontext():
                handler(event)
            returned = True

        async def call_async() -> None:
            nonlocal returned
            if inspect.isawaitable(result := handler(event)):
                await result
            returned = True

        yield call_async if self._is_async else call
        return returned

    def _report(self, link: Link, status: Status, succeeded: bool) -> None:
        report = self._reports[status.user] = _Report(status, succeeded)
        if len(self._reports) > _MAX_REPORTS:
            del self._reports[next(iter(self._reports))]
            self._notices.count(f"No node accepts the results of {_MAX_REPORTS} status events: dropping the oldest")
        self._send(report, [link] if link.ready else self._links.responsive())

    def _send(self, report: _Report, links: list[Link]) -> None:
        status, report.sent_at = report.status, time.monotonic()

        def on_reply(outcome: Reply | StarlingError) -> None:
            report.unanswered -= 1
            is_accepted = isinstance(outcome, Reply) and outcome.result.get("accepted")
            if is_accepted and self._reports.get(status.user) is report:
                del self._reports[status.user]

        report.unanswered += len(links)
        for link in links:
            request = self._links.requests.next_id()
            frame = outgoing.handled(request, status.event, status.user, report.succeeded)
            self._links.requests.send(link, request, frame, on_reply, Until.SILENCE)
