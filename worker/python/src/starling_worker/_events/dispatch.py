"""Routes each connection's frames to its job: a task or thread that handles them in order and one at a time.

One job runs per connection, so a slow handler does not delay other connections. All jobs of a connection run in its own
context, so a context variable that one of its handlers sets never reaches another client's handlers.
"""

import math
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple

from .._handshake.guards import Guards
from .._link.keys import Keys
from .._link.link import Link
from .._link.links import Links
from .._session.begun import Handler, current_handler
from .._session.connection import Connection, Queued, Scope
from .._session.disconnects import end_socket
from .._session.endings import Endings
from .._session.sockets import Sockets
from .._wire import outgoing
from .._wire.incoming import (
    Cause,
    Claim,
    Closed,
    ConnectionFrame,
    Data,
    Disconnected,
    Evict,
    KeyFrame,
    LeftBehind,
    Membership,
    Moved,
    Open,
    Pong,
    Release,
    Restore,
    Upgraded,
    Verify,
)
from .exit import Exit
from .releaser import Releaser
from .restorer import Restorer
from .shortcut import pass_event
from .steps import SERVER_DISCONNECT, Calls, Steps

# When a client has reconnected elsewhere, how long this worker waits for the old connection's last packets before it
# gives up the client's session. It must stay below the 2 s for which the node waits for the worker's `EVICTED` reply.
_EVICTION_SECONDS = 0.75
_TRANSPORT_CLOSE = "transport close"


@dataclass(slots=True)
class Job:
    """A sequence of calls into the application.

    One task or thread makes them in order, with the context variables of `scope` and without the worker's lock.
    """

    calls: Calls
    scope: Scope = field(default_factory=Scope)
    shortcut: Callable[[], bool] | None = None
    """An optional fast path, called first and without the worker's lock. If it returns true, `calls` are skipped."""


class _Eviction(NamedTuple):
    link: Link
    request: int
    deadline: float


class Dispatcher:
    def __init__(self, server: Any, links: Links, sockets: Sockets, guards: Guards) -> None:
        self.keys = Keys()
        self.endings = Endings(self.keys)
        self.steps = Steps(server, sockets, self.endings, guards)
        self._server = server
        self._sockets = sockets
        self._lock = sockets.lock
        self._restorer = Restorer(server, sockets, self.steps)
        self._releaser = Releaser(server, links, sockets, self.steps)
        # The connections for which a node can still send frames. One that moves to another worker stays until `MOVED`.
        self._open: dict[Link, dict[int, Connection]] = {}
        self._evictions: dict[Connection, list[_Eviction]] = {}
        self._exit: Exit | None = None

    def begin_exit(self) -> Exit:
        """From now on, the clients' events are stored with their sessions instead of being handled."""
        self._exit = Exit(self._sockets)
        return self._exit

    def busy_links(self) -> set[Link]:
        """The links with a client that this worker serves, or whose move to another worker is still in progress."""
        moving = {link for link, table in self._open.items() if not all(each.unplaced for each in table.values())}
        return moving | {connection.link for connection in self._sockets.connections.values()}

    def receive(self, link: Link, frame: ConnectionFrame) -> list[Job]:
        connections = self._open.setdefault(link, {})
        if isinstance(frame, Open):
            upgraded, is_trial = frame.request["transport"] == "websocket", bool(frame.request.get("trial"))
            opened = Connection(link, frame.conn, self.steps.random_id(), upgraded, is_trial)
            opened.holds = self.keys.claimed_by(link, frame.conn)
            connections[frame.conn] = self._sockets.connections[opened.eio_sid] = opened
        connection = connections.get(frame.conn)
        if connection is None:
            if isinstance(frame, Data):
                link.consume(frame.cost)
            elif isinstance(frame, Closed):
                self._release_unopened(link, [frame.conn])
        elif isinstance(frame, Data):
            return self._enqueue(connection, frame)
        elif isinstance(frame, Upgraded):
            connection.upgraded = True
        elif isinstance(frame, LeftBehind):
            connection.left_behind = frame.names
        elif isinstance(frame, Cause):
            connection.has_cause = True
        elif isinstance(frame, Pong):
            self._sockets.recovery.confirm(connection)
        elif isinstance(frame, Membership):
            self._sockets.apply(connection, frame)
        elif isinstance(frame, Moved) and frame.pending:
            connection.unplaced = True
        elif isinstance(frame, Closed) and connection.snapshot:
            # The connection closed before its node learned that this worker had released it for a move. The node has
            # therefore ignored the sessions' last `SAVE`, so store them for recovery instead. `MOVED` still follows.
            for park in connection.snapshot.parks:
                park()
        else:
            return self._enqueue(connection, frame)
        return []

    def receive_key(self, link: Link, frame: KeyFrame) -> None:
        self.keys.receive(link, frame)
        if isinstance(frame, Claim) and (connection := self._open.get(link, {}).get(frame.conn)):
            connection.holds = self.keys.claimed_by(link, frame.conn)

    def evict(self, link: Link, frame: Evict) -> None:
        """Handles a node's request to give up a session whose client has reconnected elsewhere.

        The old connection ends when its node sends `CLOSED`, or else after a timeout.
        """
        socket = self._sockets.find(frame.sid, frame.namespace)
        if socket and socket.recoverable and not socket.parked and socket.recoverable.claim < frame.claim:
            eviction = _Eviction(link, frame.request, time.monotonic() + _EVICTION_SECONDS)
            self._evictions.setdefault(socket.connection, []).append(eviction)
        else:
            link.send(outgoing.evicted(frame.request))

    def tick(self) -> list[Job]:
        self.endings.tick()
        self.keys.report()
        jobs: list[Job] = []
        for connection, (first, *_) in list(self._evictions.items()):
            if connection.link.silent or time.monotonic() >= first.deadline:
                self._sockets.park(connection)
                self._confirm_evictions(connection)
                if connection.conn in self._open.get(connection.link, ()) and not connection.released:
                    connection.link.send(outgoing.close(connection.conn))
                    jobs += self._enqueue(connection, Closed(connection.conn, _TRANSPORT_CLOSE))
        return jobs

    def link_ended(self, link: Link) -> list[Job]:
        connections = list(self._open.get(link, {}).values())
        if link.failure and link.failure.code == "closed":
            # This worker closed the link, so the node is still running and completes the moves to other workers. Drop
            # the moving connections' snapshots: with one, `Closed` would run the disconnect handlers of sockets that
            # continue on another worker.
            for connection in connections:
                connection.snapshot = None
        jobs = [job for each in connections for job in self._enqueue(each, Closed(each.conn, _TRANSPORT_CLOSE))]
        self._open.pop(link, None)
        self._release_unopened(link, self.keys.claimants(link))
        self.keys.remove_link(link)
        return jobs

    def _enqueue(self, connection: Connection, frame: Queued | Release) -> list[Job]:
        if self._exit:
            self._exit.receive(connection, frame)
            if isinstance(frame, Closed):
                self._confirm_evictions(connection)
            return []
        if isinstance(frame, (Closed, Moved)):
            del self._open[connection.link][frame.conn]
            connection.ended = True
            self.endings.add(connection)
        if isinstance(frame, Release):
            connection.release = frame, time.monotonic()
        else:
            connection.inbox.append(frame)
        if connection.running:
            return []
        connection.running = True
        shortcut = partial(self._take_shortcut, connection, frame) if isinstance(frame, Data) else None
        return [Job(self._drain(connection), connection.scope, shortcut)]

    def _take_shortcut(self, connection: Connection, first: Data) -> bool:
        if not pass_event(self._server, self._sockets, connection, first):
            return False
        with self._lock:
            connection.inbox.popleft()
            connection.link.consume(first.cost)
            self._sockets.sessions.touch(connection)
            if connection.inbox or connection.release:
                return False
            self._end_job(connection)
            return True

    def _release_unopened(self, link: Link, conns: list[int]) -> None:
        for conn in conns:
            if not self.endings.has(link, conn):
                self.keys.release(link, conn)

    def _confirm_evictions(self, connection: Connection) -> None:
        for eviction in self._evictions.pop(connection, ()):
            eviction.link.send(outgoing.evicted(eviction.request))

    def _drain(self, connection: Connection) -> Calls:
        # Give disconnect handlers a placeholder `Handler`, so that their broadcasts can identify the emitting socket.
        # Its start time is infinitely old, so that it never delays the replay of a room's stored events.
        current_handler.set(Handler(connection.eio_sid, start=-math.inf))
        while True:
            with self._lock:
                self._sockets.sessions.touch(connection)
                self._sockets.sessions.save_after_handlers(connection)
                # If the node has requested this connection's move to another worker (`release`), handle all queued
                # frames first, so that late acks still reach their callbacks here.
                frame = connection.inbox.popleft() if connection.inbox else None
                if frame is None and (connection.release is None or connection.closing):
                    self._end_job(connection)
                    return
            match frame:
                case None if connection.release:
                    yield from self._releaser.release(connection, *connection.release)
                case Restore():
                    yield from self._restorer.restore(connection, frame)
                case Verify():
                    yield from self._restorer.verify(connection, frame)
                case Open():
                    yield from self.steps.handshake(connection, frame.request)
                case Data():
                    yield from self.steps.deliver(connection, frame)
                case Disconnected():
                    yield partial(end_socket, self._server, connection.eio_sid, frame.namespace, SERVER_DISCONNECT)
                case Moved():
                    yield from self._releaser.finish(connection, frame.ended, frame.reason)
                case Closed() if connection.snapshot:
                    yield from self._releaser.finish(connection, connection.snapshot.sockets, frame.reason)
                case Closed():
                    yield from self.steps.close(connection, frame.reason, partial(self._confirm_evictions, connection))

    def _end_job(self, connection: Connection) -> None:
        connection.running = False
        if connection.eio_sid not in self._sockets.connections and connection.snapshot is None:
            self._open.get(connection.link, {}).pop(connection.conn, None)
        self.endings.check(connection)
