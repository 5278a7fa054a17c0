"""Runs a worker on the event loop, for `socketio.AsyncServer`."""

import asyncio
import contextlib
import inspect
import logging
import time
from collections.abc import AsyncIterator, Callable, Hashable
from typing import overload

from . import _signals
from ._base import forks
from ._base.errors import StarlingError
from ._base.identity import parse_identity
from ._base.loop import on_loop, spawn, wait_for
from ._base.pacing import Pacer
from ._events.dispatch import Job
from ._events.statuses import Handler, StatusName
from ._link.link import Link
from ._link.receipts import collect_receipts
from ._session import users
from ._wire.fields import Json
from ._wire.history import History, Joined, parse_history, query
from ._wire.presence import (
    Count,
    Presence,
    Query,
    count_query,
    parse_count,
    parse_presence,
    presence_query,
)
from ._worker import Worker

log = logging.getLogger("starling_worker")

_EXIT_SECONDS = 5
# How long a write waits at most for handlers that keep emitting, in event-loop iterations and in time.
_RENEW_ITERATIONS = 8
_RENEW_SECONDS = 0.05


class AsyncStarling:
    """The handle of a `socketio.AsyncServer` that runs behind Starling."""

    def __init__(self, worker: Worker) -> None:
        self._worker = worker

    @contextlib.asynccontextmanager
    async def stored(self) -> AsyncIterator[None]:
        """Waits at the end of the block until the cluster has acknowledged the block's events for history rooms.

        Raises `StarlingError` if one of them may not be stored, or if there was none.
        """
        with collect_receipts() as receipts:
            yield
        for receipt in receipts:
            await asyncio.wrap_future(receipt)

    async def join(
        self,
        sid: str,
        room: str,
        *,
        last: int | None = None,
        since: int | None = None,
        epoch: str | None = None,
        positions: bool = False,
        namespace: str = "/",
    ) -> Joined:
        """Adds a client of this worker to a history room. It receives old events and then live ones.

        Pass `last` for that many recent events, or `since` and `epoch` for all events after an offset. In a connect
        handler this call accepts the client, so authenticate the client first. With `positions` the client receives
        `room:position` before each event.
        """
        reply = self._worker.sockets.join_with_history(sid, namespace, room, query(last, since, epoch), positions)
        return await asyncio.wrap_future(reply)

    async def history(
        self,
        room: str,
        *,
        last: int | None = None,
        since: int | None = None,
        before: int | None = None,
        epoch: str | None = None,
        limit: int | None = None,
        namespace: str = "/",
    ) -> History:
        """Reads the `last` events of a room, or up to `limit` events `since` or `before` an offset of `epoch`."""
        reply = self._worker.read_history(namespace, room, query(last, since, epoch, limit, before))
        return parse_history(await asyncio.wrap_future(reply), self._worker.application.server.packet_class)

    async def remove(self, room: str, *, epoch: str, offset: int, namespace: str = "/") -> bool:
        """Erases one stored event, without notifying members. Returns false if the position is unknown."""
        reply = self._worker.edit_history(namespace, room, epoch, offset)
        return bool((await asyncio.wrap_future(reply)).result["found"])

    async def replace(
        self, room: str, event: str, data: object = None, *, epoch: str, offset: int, namespace: str = "/"
    ) -> bool:
        """Like `remove`, but another event takes the position and the time. `data` is as for `emit`."""
        reply = self._worker.edit_history(namespace, room, epoch, offset, (event, data))
        return bool((await asyncio.wrap_future(reply)).result["found"])

    def handover(self, sid: str, *, namespace: str = "/") -> int | None:
        """A number that rises each time that the socket's key of `workers.route_by` passes to a worker.

        Store it with what you save for the key, and refuse a save with a lower one. It is None without a key, and once
        the socket's disconnect handler has returned.
        """
        return self._worker.sockets.handover(sid, namespace)

    def identify(self, sid: str, user: str | None, info: object = None, *, namespace: str = "/") -> None:
        """Names the user of a client of this worker, or with None clears the name. `info` is for `presence`.

        Call it first in a connect handler: it ends the handler if the client is recovering another user's session.
        It does nothing once the client has disconnected.
        """
        users.identify(self._worker.sockets, sid, namespace, parse_identity(user, info))

    async def count(self, room: Hashable = None, *, namespace: str = "/") -> Count:
        """Counts the sockets and users of a room, or of the namespace, in the whole cluster.

        In a connect handler that has entered the client into the room, or without a room has named its user, this
        call accepts the client and includes it.
        """
        return parse_count(await self._query(count_query(namespace, room), room))

    async def presence(
        self, room: Hashable = None, *, limit: int = 100, after: str | None = None, namespace: str = "/"
    ) -> Presence:
        """As `count`, but lists up to `limit` users. `after` is the `next` of the previous page."""
        return parse_presence(await self._query(presence_query(namespace, room, limit, after), room))

    @overload
    def on(self, event: StatusName) -> Callable[[Handler], Handler]: ...

    @overload
    def on(self, event: StatusName, handler: Handler) -> Handler: ...

    def on(self, event: StatusName, handler: Handler | None = None) -> Handler | Callable[[Handler], Handler]:
        """Adds a handler for `online` or `offline`, which gets a `StatusEvent`. This also works as a decorator.

        One worker gets each event, at least once and in order for each user. An event whose handler raises is repeated.
        """
        return self._worker.statuses.on(event, handler)

    async def close(self, window: float | None = None) -> None:
        """Moves the clients to other workers within `window` seconds, runs their disconnect handlers, and unlinks.

        The default is 5 s. Without `resume`, and with at most one other worker, all clients leave at once.
        """
        if not self._worker.lock.inherited:
            self._worker.stop(window)
            await asyncio.wrap_future(self._worker.stopped)

    async def wait(self) -> None:
        """Waits until the worker has closed. This keeps a process without a web server running."""
        self._worker.site.note_waiting()
        await asyncio.wrap_future(self._worker.stopped)

    async def _query(self, query: Query, room: Hashable) -> Json:
        if self._worker.lock.inherited:
            return await asyncio.to_thread(self._worker.child_sender().query, query)
        return await asyncio.wrap_future(self._worker.query(query, room))


async def start(worker: Worker) -> AsyncStarling:
    spawn(_drive(worker))
    started = asyncio.wrap_future(worker.started)
    try:
        await asyncio.wait([started], timeout=_signals.AFTER_SECONDS)
        with contextlib.nullcontext() if started.done() else _signals.observe(worker.stop_waiting):
            await started
    except BaseException:
        started.cancel()
        worker.abandon_start()
        raise
    # The caller can register handlers until its next `await`.
    asyncio.get_running_loop().call_soon(worker.serve)
    return AsyncStarling(worker)


def _advance(worker: Worker, jobs: list[Job]) -> None:
    for link in worker.new_links():
        spawn(_run_link(worker, link))
    for job in jobs:
        if not (job.shortcut and job.shortcut()):
            spawn(_run_job(worker, job), job.scope.context)


async def _drive(worker: Worker) -> None:
    try:
        await _tick(worker)
    except Exception as error:
        if not worker.fail_start(error):
            raise


async def _tick(worker: Worker) -> None:
    _advance(worker, [])
    while not worker.stopped.done():
        try:
            for seconds, until in worker.timings.blocked.pauses():
                await (wait_for(until, seconds) if until else asyncio.sleep(seconds))
        except asyncio.CancelledError:
            if worker.is_ready() and worker.sockets.connections and not worker.is_automatic:
                log.warning("The event loop ended without `await starling.close()`: client events may be lost")
            worker.note_loop_ended()
            raise
        worker.update_site()
        _advance(worker, worker.tick())


async def _run_job(worker: Worker, job: Job) -> None:
    if not worker.serving.done():
        await asyncio.wrap_future(worker.serving)
    for call in job.calls:
        for hold in worker.sockets.gate.before_packet(job.scope):
            await wait_for(hold)
        if is_timed := worker.handler_time.is_wanted:
            asyncio.get_running_loop().call_soon(worker.handler_time.begin)
        try:
            result = call()
            if inspect.iscoroutine(result):
                await result
        except (Exception, asyncio.CancelledError):
            # A handler can raise CancelledError although this task is not being cancelled.
            if (task := asyncio.current_task()) and task.cancelling():
                raise
            log.exception("A handler raised an exception")
        # Lets the task of an event handler start before the next packet, which may be a disconnect.
        await asyncio.sleep(0)
        if is_timed:
            worker.handler_time.end()


async def _run_link(worker: Worker, link: Link) -> None:
    reason = "the node closed the connection"
    try:
        name = link.server_name if link.tls else None
        reader, writer = await worker.dialer.open(link.address, ssl=link.tls, server_hostname=name)
        with forks.private(writer.get_extra_info("socket")), contextlib.closing(writer):
            link.verify(writer.get_extra_info("ssl_object"))
            await _exchange(worker, link, reader, writer)
    except OSError as error:
        reason = str(error) or "the connection timed out"
        link.connection_failed(error)
    except Exception as error:
        if link.address.is_worker_port or not (worker.is_automatic and worker.fail_start(error)):
            log.exception("The link to %s failed unexpectedly", link.address)
        reason = repr(error)
    _advance(worker, worker.link_ended(link, reason))


async def _exchange(worker: Worker, link: Link, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Reads in this task and writes in another, until the link fails or the node closes it."""
    wake, loop = asyncio.Event(), asyncio.get_running_loop()
    may_handle = asyncio.Event()
    may_handle.set()

    async def write() -> None:
        # After a write error the reader reports the end of the link.
        with contextlib.suppress(OSError):
            while await wake.wait():
                wake.clear()
                if not link.urgent:
                    timer = loop.call_later(link.hold, wake.set)
                    await wake.wait()
                    timer.cancel()
                    wake.clear()
                if link.recovers and await _renew_reports(worker, may_handle):
                    wake.set()
                with worker.lock:
                    output = link.take_output()
                writer.write(output)
                await writer.drain()

    link.on_output, link.on_failure = on_loop(wake.set), on_loop(writer.transport.abort)
    writer.write(link.upgrade_request)
    writing = asyncio.create_task(write())
    pacer = Pacer(worker.handler_time)
    try:
        while link.failure is None and (data := await reader.read(1 << 16)):
            await may_handle.wait()
            _advance(worker, worker.receive(link, data, pacer.limit))
            if link.inbox and pacer.claim():
                spawn(_handle_queued(worker, link, pacer, may_handle))
    except asyncio.CancelledError:
        await _flush_at_exit(worker, link, reader, writer)
        with worker.lock:
            link.fail(StarlingError("closed", "the event loop has ended"))
        raise
    finally:
        link.on_output = link.on_failure = lambda: None
        writing.cancel()
        writer.transport.abort()


async def _renew_reports(worker: Worker, may_handle: asyncio.Event) -> bool:
    """Queues a new backup of each session that has been sent an event since its last backup.

    It runs just before the link's output is written, so that the events and the backups leave in one socket write: a
    session whose event has left without its backup would not survive the machine. It clears `may_handle` meanwhile,
    because the handlers of further packets would keep adding events.

    Returns whether further emits have made another call necessary.
    """
    reports = worker.sockets.reports
    with worker.lock:
        renewals = reports.renewals()
    if not renewals:
        return False
    deadline = time.monotonic() + _RENEW_SECONDS
    may_handle.clear()
    try:
        for _ in range(_RENEW_ITERATIONS):
            # Let the emitting handlers continue first: `emit` yields once, and the next line may change the session.
            await asyncio.sleep(0)
            with worker.lock:
                worker.sockets.sessions.renew_reports(renewals)
                renewals = reports.renewals()
                if not reports.awaits_renewal() or time.monotonic() > deadline:
                    break
    finally:
        may_handle.set()
    return bool(renewals)


async def _handle_queued(worker: Worker, link: Link, pacer: Pacer, may_handle: asyncio.Event) -> None:
    for size in pacer.batches(link.inbox):
        await may_handle.wait()
        asyncio.get_running_loop().call_soon(worker.handler_time.begin)
        _advance(worker, worker.handle_queued(link, size))
        await asyncio.sleep(0)


async def _flush_at_exit(
    worker: Worker, link: Link, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Sends a link's last output. `asyncio.run` cancels all tasks when its coroutine has returned, and awaits them."""
    if not link.ready:
        return

    async def exchange_while(condition: Callable[[], bool]) -> None:
        with contextlib.suppress(OSError):
            async with asyncio.timeout(_EXIT_SECONDS):
                writer.write(link.take_output())
                while condition() and (data := await reader.read(1 << 16)):
                    worker.receive(link, data)
                    writer.write(link.take_output())

    worker.begin_exit()
    await exchange_while(lambda: worker.delays_exit(link))
    sync = worker.flush_link(link)
    await exchange_while(lambda: not sync.done())
    if not sync.done():
        log.warning("The event loop ends before %s has confirmed the output: events may not be sent", link.address)
