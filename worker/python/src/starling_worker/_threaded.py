"""Runs a worker on threads, for `socketio.Server`. Under monkey patching the threads are greenlets."""

import atexit
import contextlib
import logging
import math
import multiprocessing.util
import socket
import threading
import time
from collections.abc import Callable, Hashable, Iterator
from concurrent import futures
from functools import partial
from typing import overload

from . import _reloader, _signals
from ._base import forks
from ._base.identity import parse_identity
from ._base.pacing import Pacer
from ._events.dispatch import Job
from ._events.statuses import Handler, StatusName
from ._http import gunicorn
from ._link.link import TICK_SECONDS, Link
from ._link.receipts import collect_receipts
from ._link.tls import TlsStream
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
_EXIT_POLL_SECONDS = 0.02


class Starling:
    """The handle of a `socketio.Server` that runs behind Starling."""

    def __init__(self, worker: Worker) -> None:
        self._worker = worker

    @contextlib.contextmanager
    def stored(self) -> Iterator[None]:
        """Waits at the end of the block until the cluster has acknowledged the block's events for history rooms.

        Raises `StarlingError` if one of them may not be stored, or if there was none.
        """
        with collect_receipts() as receipts:
            yield
        for receipt in receipts:
            receipt.result()

    def join(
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
        return reply.result()

    def history(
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
        return parse_history(reply.result(), self._worker.application.server.packet_class)

    def remove(self, room: str, *, epoch: str, offset: int, namespace: str = "/") -> bool:
        """Erases one stored event, without notifying members. Returns false if the position is unknown."""
        reply = self._worker.edit_history(namespace, room, epoch, offset)
        return bool(reply.result().result["found"])

    def replace(
        self, room: str, event: str, data: object = None, *, epoch: str, offset: int, namespace: str = "/"
    ) -> bool:
        """Like `remove`, but another event takes the position and the time. `data` is as for `emit`."""
        reply = self._worker.edit_history(namespace, room, epoch, offset, (event, data))
        return bool(reply.result().result["found"])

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

    def count(self, room: Hashable = None, *, namespace: str = "/") -> Count:
        """Counts the sockets and users of a room, or of the namespace, in the whole cluster.

        In a connect handler that has entered the client into the room, or without a room has named its user, this
        call accepts the client and includes it.
        """
        return parse_count(self._query(count_query(namespace, room), room))

    def presence(
        self, room: Hashable = None, *, limit: int = 100, after: str | None = None, namespace: str = "/"
    ) -> Presence:
        """As `count`, but lists up to `limit` users. `after` is the `next` of the previous page."""
        return parse_presence(self._query(presence_query(namespace, room, limit, after), room))

    @overload
    def on(self, event: StatusName) -> Callable[[Handler], Handler]: ...

    @overload
    def on(self, event: StatusName, handler: Handler) -> Handler: ...

    def on(self, event: StatusName, handler: Handler | None = None) -> Handler | Callable[[Handler], Handler]:
        """Adds a handler for `online` or `offline`, which gets a `StatusEvent`. This also works as a decorator.

        One worker gets each event, at least once and in order for each user. An event whose handler raises is repeated.
        """
        return self._worker.statuses.on(event, handler)

    def close(self, window: float | None = None) -> None:
        """Moves the clients to other workers within `window` seconds, runs their disconnect handlers, and unlinks.

        The default is 5 s. Without `resume`, and with at most one other worker, all clients leave at once.
        """
        if not self._worker.lock.inherited:
            self._worker.stop(window)
            _wait(self._worker.stopped)

    def wait(self) -> None:
        """Blocks until the worker has closed. This keeps a process without a web server running."""
        self._worker.site.note_waiting()
        _wait(self._worker.stopped)

    def _query(self, query: Query, room: Hashable) -> Json:
        if self._worker.lock.inherited:
            return self._worker.child_sender().query(query)
        return self._worker.query(query, room).result()


def start(worker: Worker, announce: Callable[[Worker], None]) -> Starling:
    """`announce` is for the further workers that Gunicorn's children get if their parent has loaded the application."""
    _start(worker)
    starling = Starling(worker)

    def start_in_child() -> None:
        if not worker.stopped.done():
            starling._worker = worker.for_child()
            announce(starling._worker)
            _start(starling._worker)
            starling._worker.serve()

    gunicorn.on_preload(worker.site.become_job, start_in_child)
    cancel = _reloader.close_in_watcher(partial(starling.close, window=0))
    worker.stopped.add_done_callback(lambda _: cancel())
    worker.serve()
    return starling


def _start(worker: Worker) -> None:
    try:
        forks.spawn(_drive, worker)
        futures.wait([worker.started], _signals.AFTER_SECONDS)
        with contextlib.nullcontext() if worker.started.done() else _signals.observe(worker.stop_waiting):
            _wait(worker.started)
    except BaseException:
        worker.abandon_start()
        raise
    flush = atexit.register(partial(_flush_at_exit, worker))
    worker.stopped.add_done_callback(lambda _: atexit.unregister(flush))
    if multiprocessing.parent_process():
        # Such a child ends without running the handlers of `atexit`.
        multiprocessing.util.Finalize(None, flush, exitpriority=0)


def _wait(future: "futures.Future[None]") -> None:
    """A signal can arrive on any thread, and Python runs its handler only when the main thread wakes up."""
    # The handler may call `close`, so this thread must not hold a lock that the completion of the future needs.
    pending = _locked_until(future)
    while not pending.acquire(timeout=TICK_SECONDS):
        pass
    future.result()


def _locked_until(future: "futures.Future[None]") -> "threading.Lock":
    pending = threading.Lock()
    pending.acquire()
    future.add_done_callback(lambda _: pending.release())
    return pending


def _flush_at_exit(worker: Worker) -> None:
    """Sends the last output of a process that did not call `close`. Python 3.12 can start no handler thread by now."""
    if worker.lock.inherited or worker.stopped.done():
        return
    worker.begin_exit()
    deadline = time.monotonic() + _EXIT_SECONDS
    while worker.delays_exit() and time.monotonic() < deadline:
        time.sleep(_EXIT_POLL_SECONDS)
    done, pending = futures.wait(worker.flush(), _EXIT_SECONDS)
    if pending or not done or any(sync.exception() for sync in done):
        log.warning("The process ends before every node has confirmed its output: the last events may not be sent")
    if worker.sockets.connections and not worker.is_automatic:
        log.warning("The process ends without `starling.close()`: its clients' last events may not be handled")


def _advance(worker: Worker, jobs: list[Job]) -> None:
    for link in worker.new_links():
        forks.spawn(_run_link, worker, link)
    for job in jobs:
        if not (job.shortcut and job.shortcut()):
            forks.spawn(_run_job, worker, job)


def _drive(worker: Worker) -> None:
    try:
        _tick(worker)
    except Exception as error:
        if not worker.fail_start(error):
            raise


def _tick(worker: Worker) -> None:
    _advance(worker, [])
    while not worker.stopped.done():
        for seconds, until in worker.timings.blocked.pauses():
            if until:
                _locked_until(until).acquire(timeout=seconds)
            else:
                time.sleep(seconds)
        worker.update_site()
        _advance(worker, worker.tick())


def _run_job(worker: Worker, job: Job) -> None:
    worker.serving.result()
    with job.scope.lock:
        job.scope.context.run(_make_calls, worker, job)


def _make_calls(worker: Worker, job: Job) -> None:
    for call in job.calls:
        for hold in worker.sockets.gate.before_packet(job.scope):
            hold.result()
        try:
            call()
        except BaseException:
            # Even SystemExit must not end the job, or its connection would never be read again.
            log.exception("A handler raised an exception")
        # Lets the greenlet of an event handler start before the next packet, which may be a disconnect.
        time.sleep(0)


def _run_link(worker: Worker, link: Link) -> None:
    reason = "the node closed the connection"
    try:
        with worker.dialer.connect(link.address) as tcp:
            stream = TlsStream(tcp, link.tls, link.server_name, link.verify) if link.tls else tcp
            stream.sendall(link.upgrade_request)
            tcp.settimeout(None)
            with forks.private(tcp):
                _exchange(worker, link, stream)
    except OSError as error:
        reason = str(error)
        with worker.lock:
            link.connection_failed(error)
    except Exception as error:
        if link.address.is_worker_port or not (worker.is_automatic and worker.fail_start(error)):
            log.exception("The link to %s failed unexpectedly", link.address)
        reason = repr(error)
    finally:
        _advance(worker, worker.link_ended(link, reason))


def _exchange(worker: Worker, link: Link, stream: socket.socket | TlsStream) -> None:
    """Reads on this thread and writes on another, until the link fails or the node closes it."""
    # The writer waits until `idle` is released. An `Event` would create a lock for each wait.
    idle, ended = threading.Lock(), threading.Event()
    idle.acquire()

    def wake() -> None:
        """The caller holds the worker's lock."""
        if idle.locked():
            idle.release()

    def interrupt() -> None:
        ended.set()
        wake()
        with contextlib.suppress(OSError):
            stream.shutdown(socket.SHUT_RDWR)

    def write() -> None:
        try:
            while idle.acquire() and not ended.is_set():
                if not link.urgent:
                    idle.acquire(timeout=link.hold)
                with worker.lock:
                    if link.recovers:
                        worker.sockets.sessions.renew_reports(worker.sockets.reports.renewals())
                    if not idle.locked():
                        idle.acquire()
                    output = link.take_output()
                    if ended.is_set():
                        return
                stream.sendall(output)
        except OSError:
            # The reader still receives the node's last frames, and then reports the end of the link.
            return

    with worker.lock:
        link.on_output, link.on_failure = wake, interrupt
    writer = forks.spawn(write)
    try:
        _read(worker, link, stream)
    finally:
        with worker.lock:
            interrupt()
        writer.join()


def _read(worker: Worker, link: Link, stream: socket.socket | TlsStream) -> None:
    """Reads and handles a link's frames until the link ends.

    With greenlets, packets are handled in batches so that other work can run. Native threads are preempted anyway.
    """
    pacer = None if worker.application.server.async_mode == "threading" else Pacer(worker.handler_time)
    while link.failure is None and (data := stream.recv(1 << 16)):
        _advance(worker, worker.receive(link, data, pacer.limit if pacer else math.inf))
        if pacer and link.inbox and pacer.claim():
            forks.spawn(_handle_queued, worker, link, pacer)


def _handle_queued(worker: Worker, link: Link, pacer: Pacer) -> None:
    for size in pacer.batches(link.inbox):
        worker.application.server.start_background_task(worker.handler_time.begin)
        _advance(worker, worker.handle_queued(link, size))
        time.sleep(0)
