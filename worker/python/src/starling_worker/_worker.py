"""The core of a worker. It performs no I/O: a driver passes it input and ticks, and runs the links and jobs it returns.

One lock guards all state, including that of the links and sockets.
"""

import dataclasses
import logging
import math
import os
import time
from collections.abc import Callable, Hashable, Iterable
from concurrent.futures import Future
from functools import cache, partial

from ._adapter import seams
from ._adapter.adapter import Adapter
from ._adapter.emitter import Emitter
from ._adapter.jobs import Operations
from ._adapter.managers import Parts
from ._adapter.sender import TIMEOUT_SECONDS, Sender
from ._base.errors import ProtocolError, StarlingError
from ._base.lock import Lock
from ._base.notices import Notices
from ._base.options import Options
from ._base.pacing import HandlerTime
from ._closing import Closing
from ._events.dispatch import Dispatcher, Job
from ._events.exit import Exit
from ._events.statuses import Statuses
from ._events.timings import Timings
from ._handshake.application import Application
from ._handshake.guards import Guards
from ._handshake.profile import Profiler
from ._handshake.site import Role, Site
from ._launch import control, early
from ._link.dialer import Dialer
from ._link.dialing import Dialing
from ._link.discovery import WRONG_NODE
from ._link.inbox import in_turn, waiting
from ._link.link import Link
from ._link.links import Links
from ._link.queries import Queries
from ._link.requests import new_future
from ._link.seeds import SeedFailures
from ._link.upgrade import TOO_OLD
from ._session import users
from ._session.sockets import Sockets
from ._wire import outgoing
from ._wire.convert import room_name
from ._wire.fields import Json
from ._wire.history import check_position, replacement
from ._wire.incoming import (
    Ack,
    Cause,
    Claim,
    Cluster,
    Data,
    Dialed,
    Ended,
    Error,
    Evict,
    Frame,
    FromOne,
    Grant,
    InterestChange,
    Open,
    Probe,
    Removals,
    Reply,
    Silence,
    Status,
    Unclaim,
    Vacate,
    Welcome,
)
from ._wire.presence import Query

log = logging.getLogger("starling_worker")

_CONNECT_SECONDS = 3
_WINDOW_SECONDS = 5
# The time for the first link is counted in ticks, so that an application which blocks its event loop loses none.
_START_TICKS = 40
_FIRST_REMINDER_SECONDS = 1
_REMINDER_SECONDS = 30
_NO_ACKS_FROM_REDIS = (
    "A callback does not run for a client of a server on Redis: emit it there, "
    'or set bridge.redis.mode to "in" if no such server is left'
)


class Worker:
    """`started` completes when every known node has been dialed once, and `stopped` when the last link has ended.

    Jobs must wait for `serving`, because the application can register handlers until then.
    """

    def __init__(self, application: Application, options: Options, timeout: float | None) -> None:
        self.lock = Lock()
        self.started: Future[None] = new_future()
        self.serving: Future[None] = new_future()
        self.application = application
        self.adapter = Adapter(application.server, options)
        self._links = Links(options)
        self.id = self._links.id
        self.site = Site(application, options)
        self.on_update: Callable[[], None] = lambda: None
        self.on_abandon: Callable[[], None] = lambda: None
        self._dialing = Dialing(options, self._links, self._greet, self._report)
        self._discovery, self._connector = self._dialing.discovery, self._dialing.connector
        self.dialer = Dialer(_CONNECT_SECONDS)
        self.sockets = Sockets(application.server, self._links, self.lock)
        guards = Guards(application, options, self.site)
        self._dispatcher = Dispatcher(application.server, self._links, self.sockets, guards)
        self._start_by = time.monotonic() + (math.inf if timeout is None else timeout)
        self._remind_at = time.monotonic() + _FIRST_REMINDER_SECONDS
        self._signalled = False
        # Where a stock server would be refused, waiting is better than giving up.
        self._ticks_left = _START_TICKS if options.automatic and not control.needs_worker() else math.inf
        self._seed_failures = SeedFailures(options.seeds)
        self.statuses = Statuses(application, self._links, self.lock)
        self._queries = Queries(self._links)
        self._closing = Closing(self._links, self._dispatcher, self.statuses)
        self._exit: Exit | None = None
        self.stopped = self._closing.stopped
        self._start_syncs: list[Future[Reply]] = []
        self._discovered = False
        self._options = options
        self.profiler = Profiler(application, options, self.site, self.statuses.has_handlers)
        self._notices = Notices()
        self.handler_time = HandlerTime()
        self.timings = Timings(application.server, self.sockets)
        emitter = Emitter(application.server, self._links, self.sockets, self.adapter.acks_from_all)

        @cache
        def child_sender() -> Sender:
            return Sender(options.seeds, options.key, options.tls, TIMEOUT_SECONDS, self._discovery.addresses())

        def in_child() -> Operations:
            return Operations(child_sender().send, application.server.packet_class)

        self.child_sender = child_sender
        parts = Parts(self.sockets, emitter, in_child, early.operations_of(application.server))
        self.started.add_done_callback(lambda _: self._send_early_operations(parts))
        self._restore_server = seams.install(
            application,
            self.adapter,
            parts,
            self._dispatcher,
            guards.arrivals,
            self.timings,
            self._yield_to_test_client,
        )
        try:
            self.site.start()
        except Exception:
            self._restore_server()
            self.site.stop()
            raise
        self.stopped.add_done_callback(lambda _: self.site.stop())
        self._is_held = self.site.role is Role.STARTING

    @property
    def is_automatic(self) -> bool:
        return self._options.automatic

    @property
    def resumes(self) -> bool:
        return self._options.resume

    @property
    def is_attached(self) -> bool:
        return not (self.lock.inherited or self._closing.is_unlinking)

    def new_links(self) -> list[Link]:
        """The links that the driver must open now. It calls this after each other event, before it starts jobs."""
        with self.lock:
            if self._closing.is_unlinking:
                self._connector.stop()
                return []
            links = self._dialing.new_links()
            if not self.started.done() and self._discovered:
                dialed = self._dialing.has_tried_all()
                if dialed and self._links.preferred() and all(sync.done() for sync in self._start_syncs):
                    self.started.set_result(None)
            return links

    def serve(self) -> None:
        """Lets the jobs run. The driver calls this once, after `started`."""
        with self.lock:
            self.site.note_serving()
            if self.is_attached and not self.is_automatic:
                seams.forbid_late_connect_handlers(self.application.server)
            self.profiler.send_changes(self._links)
            self.timings.send_new_names()
            self._release_jobs()
            self._send_ready(self._links)

    def note_loop_ended(self) -> None:
        """No link can follow, so later broadcasts are reported instead of being kept."""
        with self.lock:
            self._links.stop_keeping()

    def update_site(self) -> None:
        """Sends `READY` once the HTTP server has started. The driver calls this before a tick, without the lock."""
        if self.lock.inherited or not self.serving.done() or self._closing.has_begun:
            return
        try:
            self.site.update()
            self.on_update()
            if self.site.role is Role.SERVING:
                self.adapter.subscribe()
        except Exception as error:  # noqa: BLE001
            self._notices.count(f"Cannot inspect or announce the HTTP server: {error!r}")
            return
        with self.lock:
            if self._is_held and self.site.role is not Role.STARTING:
                self.profiler.send_changes(self._links)
                self._is_held = False
                self._send_ready(self._links)

    def for_child(self) -> "Worker":
        """A worker for the same server in a forked child, which cannot use this one."""
        self._restore_server()
        name = f"{self._options.name.removesuffix(f'-{os.getppid()}')}-{os.getpid()}"
        worker = Worker(self.application, dataclasses.replace(self._options, name=name), None)
        worker.statuses.copy_handlers(self.statuses)
        return worker

    def is_ready(self) -> bool:
        with self.lock:
            return self._takes_clients() and self._links.preferred() is not None

    def stop_waiting(self) -> None:
        """Makes the next tick complete `started` without a link. A signal handler calls this, so it takes no lock."""
        self._signalled = True

    def receive(self, link: Link, data: bytes, limit: float = math.inf) -> list[Job]:
        """Handles data from a node. The frames after the first `limit` client packets wait in the link's inbox."""
        with self.lock:
            return self._receive(link, in_turn(link, link.receive(data), limit)) + self._remove_carried()

    def handle_queued(self, link: Link, limit: float) -> list[Job]:
        """Handles up to `limit` client packets from the link's inbox."""
        with self.lock:
            return self._receive(link, waiting(link, limit))

    def link_ended(self, link: Link, reason: str) -> list[Job]:
        with self.lock:
            jobs = self._receive(link, waiting(link, math.inf))
            link.fail(StarlingError("unreachable", reason))
            return jobs + self._remove_carried() + self._remove(link)

    def tick(self) -> list[Job]:
        with self.lock:
            now = time.monotonic()
            self._links.tick()
            self._dialing.tick()
            self.sockets.gate.tick()
            self.sockets.late_joins.tick()
            if self._options.resume or self._options.recover:
                self.sockets.sessions.tick(self.sockets.connections.values())
            self._links.requests.expire_acks(now)
            self._queries.tick()
            self.statuses.tick()
            if self._closing.has_begun:
                self._closing.advance()
            elif not self.started.done():
                self._continue_start(now)
            elif self.serving.done():
                self.timings.tick()
                self.profiler.send_changes(self._links)
            return self._remove_carried() + self._dispatcher.tick()

    def flush(self) -> "list[Future[Reply]]":
        """Saves the sessions. The results complete when the nodes have applied all output."""
        with self.lock:
            for connection in self.sockets.connections.values():
                self.sockets.sessions.save(connection)
            return self._links.sync()

    def flush_link(self, link: Link) -> "Future[Reply]":
        """As `flush`, for one link and those that it carries."""
        with self.lock:
            for connection in self.sockets.connections.values():
                if link in (connection.link, connection.link.home):
                    self.sockets.sessions.save(connection)
            return self._links.requests.call(link, outgoing.sync)

    def has_handlers(self, since: float, until: float) -> bool:
        """Whether a handler runs for a connection whose latest one has started between these times."""
        with self.lock:
            return any(each.handlers and since < each.last_start <= until for each in self.sockets.connections.values())

    def begin_exit(self) -> None:
        """In a process that exits after its stop signal, has the nodes close the connections that have sessions."""
        with self.lock:
            if self.sockets.is_stopping and self._options.recover and not self._exit:
                self._exit = self._dispatcher.begin_exit()
                for link in self._links:
                    link.send(outgoing.stop(0))

    def delays_exit(self, link: Link | None = None) -> bool:
        """Whether a node, or that of `link`, has yet to close such a connection."""
        with self.lock:
            return self._exit is not None and any(map(self._exit.awaits, [link] if link else self._links))

    def query(self, query: Query, room: Hashable) -> "Future[Json]":
        """`room` is the application's value for the query's room."""
        with self.lock:
            users.admit_caller(self.sockets, query.namespace, room)
            return self._queries.submit(query)

    def read_history(self, namespace: str, room: str, query: Json) -> "Future[Reply]":
        frame = partial(outgoing.read, namespace=namespace, room=room_name(room), query=query)
        return self._call_history(room, frame)

    def edit_history(
        self, namespace: str, room: str, epoch: str, offset: int, event: tuple[str, object] | None = None
    ) -> "Future[Reply]":
        """Replaces a stored event with this name and data, or removes it."""
        check_position(namespace, epoch, offset)
        message = replacement(self.application.server.packet_class, namespace, *event) if event else None
        frame = partial(
            outgoing.edit, namespace=namespace, room=room_name(room), epoch=epoch, offset=offset, message=message
        )
        return self._call_history(room, frame)

    def _call_history(self, room: str, frame: Callable[[int], bytes]) -> "Future[Reply]":
        with self.lock:
            if self._links.preferred() is None:
                raise StarlingError("unreachable", "no node is linked")
            if not self._links.rules.has_history(room_name(room)):
                raise StarlingError("no_history", f"room {room!r} does not match the nodes' workers.history")
            return self._links.call_history(frame)

    def load(self) -> tuple[int, int]:
        """How many connections and open `workers.route_by` keys this worker has, on all nodes."""
        return len(self.sockets.connections), self._dispatcher.keys.open

    def stop(self, window: float | None) -> None:
        """Makes the nodes move this worker's clients within `window` seconds. Later ticks complete the stop."""
        with self.lock:
            if window is None:
                # An application that runs as one process must not have its clients split between two versions.
                is_alone = not self._options.resume and len(set(self._discovery.peers()) - {self.id}) <= 1
                window = 0 if is_alone else _WINDOW_SECONDS
            self.profiler.note_closing(self._links)
            self._closing.begin(window, ends_links=True)

    def drain(self, window: float, responses: float = math.inf) -> "Future[None]":
        """As `stop`, but the links stay open for emits. Pending HTTP responses get `responses` seconds to finish."""
        with self.lock:
            self._closing.begin(window, ends_links=False, responses=responses)
            return self._closing.drained

    def abandon_start(self) -> None:
        """Ends the links and restores the server, unless a failed start has done that."""
        with self.lock:
            if not self.serving.done():
                self._fail_start(StarlingError("closed", "the start was interrupted"))
        self.on_abandon()

    def fail_start(self, cause: Exception) -> bool:
        """Ends the start after an unexpected error of the driver. Returns false if the start is over."""
        with self.lock:
            if self.started.done():
                return False
            self._fail_start(cause)
            return True

    def abandon(self) -> None:
        """Ends the links, and makes the server a stock one."""
        with self.lock:
            self._closing.abort()
            self._restore_server()
            if not self.started.done():
                self.started.set_result(None)
        self.on_abandon()

    def _greet(self, link: Link) -> None:
        profile = self.profiler.profile()
        self._links.add(link, self._discovery.peers(), profile, self._closing.has_begun, self._dispatcher.keys.size)
        self.profiler.note_hello(link, profile)
        if self._closing.has_begun:
            link.send(outgoing.stop(0))
        self._send_ready([link])

    def _remove(self, link: Link) -> list[Job]:
        """Takes a link that has ended. The connector evaluates those that have not been greeted."""
        if link not in self._links:
            return []
        self._dialing.remove(link)
        jobs = self._dispatcher.link_ended(link)
        if self._closing.is_unlinking:
            self._closing.advance()
        return jobs

    def _remove_carried(self) -> list[Job]:
        return [job for link in self._connector.take_ended() for job in self._remove(link)]

    def _send_early_operations(self, parts: Parts) -> None:
        with self.lock:
            if self.is_attached and not self.adapter.is_kept:
                parts.early.release(parts.method_named)
            else:
                parts.early.close()

    def _takes_clients(self) -> bool:
        return self.serving.done() and not self._is_held and not self._closing.has_begun

    def _send_ready(self, links: Iterable[Link]) -> None:
        if self._takes_clients():
            for link in links:
                link.send(outgoing.READY)

    def _continue_start(self, now: float) -> None:
        linked = self._links.preferred() is not None
        self._ticks_left -= 1
        if self._signalled or (linked and now >= self._start_by):
            self.started.set_result(None)
        elif now >= self._start_by or (self._ticks_left < 0 and not linked):
            self._fail_start(self._seed_failures.summary())
        elif not linked and now >= self._remind_at:
            self._remind_at = now + _REMINDER_SECONDS
            log.warning("Waiting for a node: %s", self._seed_failures.summary())

    def _release_jobs(self) -> None:
        if not self.serving.done():
            self.serving.set_result(None)

    def _yield_to_test_client(self) -> None:
        log.warning("A test client uses this server, so it leaves the cluster and continues as a stock server")
        with self.lock:
            self._closing.abort()

    def _fail_start(self, failure: Exception) -> None:
        try:
            self._closing.abort()
        finally:
            self._restore_server()
            self._release_jobs()
            if not self.started.done():
                self.started.set_exception(failure)

    def _report(self, link: Link, failure: StarlingError) -> None:
        if self._closing.has_begun:
            return
        if not self._discovered and not self.started.done():
            self._seed_failures.note(link.address, failure)
            if self._seed_failures.are_final():
                self._fail_start(self._seed_failures.summary())
        elif link.draining and link.address.is_worker_port:
            log.info("The instance at %s has shut down", link.address)
        elif link.node is not None:
            log.warning("The link to %s ended, and this worker lost its clients there: %s", link.address, failure)
        elif failure.code != WRONG_NODE and not self._discovery.is_failing(link.address):
            log.warning("Cannot link to %s, whose clients wait for this worker's broadcasts: %s", link.address, failure)

    def _receive(self, link: Link, frames: Iterable[Frame]) -> list[Job]:
        jobs: list[Job] = []
        try:
            for frame in frames:
                jobs += self._handle(link, frame)
        except StarlingError as error:
            link.fail(error)
        except (LookupError, TypeError, ValueError) as error:
            link.fail(ProtocolError(f"a frame has invalid content: {error!r}"))
        return jobs

    def _handle(self, link: Link, frame: Frame) -> list[Job]:
        match frame:
            case Data():
                return self._dispatcher.receive(link, frame)
            case Open():
                link.has_had_clients = True
                return self._dispatcher.receive(link, frame)
            case Probe():
                link.send(outgoing.timings({"probed": True}))
            case Welcome():
                self._welcome(link, frame.details)
            case Cluster():
                self._links.on_cluster(link, frame.details)
                self._dialing.on_cluster(link, frame.details)
                self._discovered = True
                self.profiler.note_cluster(frame.details)
            case Reply():
                self._links.requests.on_reply(link, frame)
            case Ack():
                if on_ack := self._links.requests.take_ack(frame):
                    return [Job(iter([partial(on_ack, frame.packet)]))]
            case Cause():
                if not self._closing.has_begun:
                    self._notices.count(f"A node is closing a client's connection: {frame.cause}")
                return self._dispatcher.receive(link, frame)
            case Removals():
                self._links.removals.note(frame.latest)
            case InterestChange():
                link.interest.update(frame.added, frame.removed)
            case Evict():
                self._dispatcher.evict(link, frame)
            case Status():
                if calls := self.statuses.receive(link, frame):
                    return [Job(calls)]
            case Claim() | Unclaim() | Vacate() | Grant():
                self._dispatcher.receive_key(link, frame)
            case Dialed() | FromOne() | Silence() | Ended():
                if (carried := self._connector.receive(frame)) and isinstance(frame, FromOne):
                    return self._receive(carried, carried.receive(frame.frames))
            case Error():
                raise StarlingError("link_refused" if link.node is None else "node_error", frame.message)
            case _:
                return self._dispatcher.receive(link, frame)
        return []

    def _welcome(self, link: Link, details: Json) -> None:
        if "values" not in details["settings"]:
            raise StarlingError("link_refused", TOO_OLD)
        link.node = details["node"]
        self._dialing.on_welcome(link, details["settings"])
        if not self.started.done():
            # A node assigns connections to the worker only after all its shards have processed the link.
            self._start_syncs.append(self._links.requests.call(link, outgoing.sync))
        self._links.rules.add(link.node, details["settings"])
        if details["settings"].get("redis"):
            self._links.on_ack_request = partial(self._notices.once, _NO_ACKS_FROM_REDIS)
        self.timings.add_link(link)
        link.moves_sockets = bool(details["settings"].get("moves"))
        if details["settings"].get("keys"):
            self._dispatcher.keys.add_link(link)
        if link.recovers:
            self.sockets.reports.add_link(link)
        log.info("Linked to node %s at %s", details["name"], link.address)
        self.profiler.note_settings(details["settings"])
