"""The links to all nodes, and the operations that are sent on every link.

Invariant: all events for rooms with a history are submitted through one link until it ends or its node is silent. Its
unconfirmed events are then resubmitted first, so the rooms' owner nodes store all events in the order of issue. Without
any link the events wait, for as long as the backlog of unconfirmed operations keeps them.
"""

import logging
import math
import secrets
import string
import time
from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future

from .._base.errors import StarlingError
from .._base.machine import BOOT_ID
from .._base.options import Options
from .._wire import outgoing
from .._wire.fields import Json, Packet, Target
from .._wire.incoming import Reply
from .._wire.storage_rules import StorageRules
from .backlog import Backlog
from .fanout import Fanout
from .interest import bucket_of
from .link import Link, hold_seconds
from .receipts import issue_receipt
from .removals import Removals
from .requests import ACK_SECONDS, LINK_LOST, OnAck, Requests, Until, new_future

log = logging.getLogger("starling_worker")

# An upper bound on how long a node delays this worker's later operations while it stores a broadcast.
_HELD_SECONDS = 5

_UNLINKED = (
    "Broadcasts and room changes can be lost while no node is linked. Use a starling_worker.Emitter, which retries, "
    "and with an AsyncServer await use_starling on the event loop that keeps running"
)
# The number of acks assumed for a node until it has reported its number of recipients, since acks can arrive first.
_UNCOUNTED = 1 << 32


class Links:
    def __init__(self, options: Options) -> None:
        self.requests = Requests()
        self.on_ack_request: Callable[[], None] = lambda: None
        self.keeps_sessions = options.recover or options.resume
        self._options = options
        self.id = "".join(secrets.choice(string.ascii_letters + string.digits) for _ in range(8))
        self._links: list[Link] = []
        self._fanout = Fanout([])
        self.rules = StorageRules()
        self.removals = Removals()
        self._published_at = -math.inf
        self._position = 0
        # `_shared` is the sequence number of the last operation that every node records. `_visible` is that of the last
        # such operation whose loss could affect another worker's connected clients, such as a broadcast.
        self._shared = 0
        self._visible = 0
        self._published = 0
        self._emitted = 0
        self._backlog = Backlog(options.max_buffer)
        # The links on which the worker may request a confirmation of its operations (`SYNC`): their node has sent the
        # cluster's node list, and no such request is pending.
        self._confirmable: set[Link] = set()
        # The nodes in the most recent cluster list, without those that have shut down.
        self._members: set[object] = set()
        self._was_intact = False
        self._is_dialing = True
        self._unsubmitted: list[tuple[int, Target, int, Packet]] = []
        self._was_unlinked = False
        self._submitter: Link | None = None
        # The stored events that await their owner node's reply, by number, and the requests that wait until all events
        # up to a number are stored.
        self._unconfirmed: OrderedDict[int, Future[None] | None] = OrderedDict()
        self._deferred: deque[tuple[int, Callable[[], None]]] = deque()

    def __iter__(self) -> Iterator[Link]:
        return iter(self._links)

    def add(
        self, link: Link, peers: Iterable[str] = (), profile: Json | None = None, closing: bool = False, keys: int = 0
    ) -> Link:
        """Sends `HELLO` on a new link, and adds it to the links that get every later operation."""
        if self._emitted > self._shared:
            # The new link may resend single-socket emits. A node delivers those only once an operation for all nodes
            # follows them, so send one that has no effect: a `PARK` that names no socket.
            self.send_park(outgoing.park("/", "", 0, 0, 0, b""))
        hello = {
            "id": self.id,
            "name": self._options.name,
            "machine": BOOT_ID,
            "standby": self._options.standby or closing,
            "pongs": self._options.recover,
            "probes": True,
            "interest": True,
            "removals": True,
            "tolerant": True,
            "number": self._published,
            "resume": self._options.resume,
            "recover": self._options.recover,
            "recovery_ms": round(self._options.recovery_window * 1000) if self._options.recover else 0,
            "position": self._shared,
            "visible": self._visible,
            "peers": [peer for peer in peers if peer != self.id],
            "partial": False,
            "profile": profile,
            "keys": keys,
        }
        dialed, stamp = self._backlog.seal(), self.removals.whole_stamp()
        link.backlog_for = lambda node: self._backlog.linked(node, dialed, stamp)
        link.greet(hello)
        self._links.append(link)
        self._fanout = Fanout(self._links)
        return link

    def remove(self, link: Link) -> None:
        self._links.remove(link)
        self._fanout = Fanout(self._links)
        self._confirmable.discard(link)
        if link.reached is not None:
            self._backlog.unlinked(link.reached)
        if link.draining:
            self._members.discard(link.node)
        self._forget_rules()
        self._abandon(link, Until.LINK_END)

    def on_cluster(self, link: Link, cluster: Json) -> None:
        link.draining = bool(cluster.get("draining"))
        if limits := cluster.get("limits"):
            link.allow_silence(limits["silence_ms"] / 1000)
            self._backlog.limit_to(limits["backlog_bytes"])
        self._members = {each["node"] for each in cluster["nodes"]}
        link.is_to_own_node = self.id in cluster.get("own", ())
        self._forget_rules()
        for node in self._members:
            self._backlog.listed(node)
        # Request confirmations from this node only now that all nodes are known. An earlier confirmation would drop
        # operations from the resend backlog that the other nodes still need.
        self._confirmable.add(link)
        self._submit_waiting()

    def is_behind(self) -> bool:
        """Whether a node that may be running has no link, and has not confirmed all broadcasts."""
        return any(map(self._backlog.lacks_visible, self._members - {link.node for link in self._links if link.ready}))

    def is_replaceable(self, link: Link) -> bool:
        """Whether a new link could take the place of this one without any loss."""
        is_steady = self._is_dialing and link.ready and not (link.silent or link.draining)
        is_unused = not (link.has_had_clients or self.requests.awaits(link, time.monotonic()))
        return is_steady and is_unused and self._backlog.can_resend(link.reached)

    def stop_keeping(self) -> None:
        """Gives up the operations that wait for a new link, because the worker opens no more."""
        if self._is_dialing:
            self._is_dialing = False
            self._give_up()

    def tick(self) -> None:
        for link in self._fanout.with_socket:
            link.tick()
        for link in self._links:
            if link.silent:
                self._abandon(link, Until.FAILOVER if self.responsive() else Until.SILENCE)
        self._backlog.tick()
        if self._backlog.is_confirmation_due:
            for link in [link for link in self._confirmable if self._backlog.lacks_any(link.reached)]:
                self._confirm(link)
        was_intact, self._was_intact = self._was_intact, self._backlog.is_intact
        if was_intact and not self._was_intact:
            self._give_up()

    def responsive(self) -> list[Link]:
        return [link for link in self._links if link.ready and not link.silent]

    def preferred(self) -> Link | None:
        """The oldest ready link, and a silent one only if there is no other."""
        return min((link for link in self._links if link.ready), key=lambda link: link.silent, default=None)

    def sync(self) -> "list[Future[Reply]]":
        return [self.requests.call(link, outgoing.sync) for link in self.responsive()]

    def flush(self) -> "Future[None]":
        """Completes when the earlier history events are stored, and each responsive node has applied all output."""
        flushed: Future[None] = new_future()

        def sync() -> None:
            syncs = self.sync()

            def check(_: object = None) -> None:
                if not flushed.done() and all(each.done() for each in syncs):
                    flushed.set_result(None)

            for each in syncs:
                each.add_done_callback(check)
            check()

        self._deferred.append((self._published, sync))
        self._send_due_requests()
        return flushed

    def share(self, frames: bytes, skipped: Link | None = None) -> Sequence[Link]:
        """Sends `frames` once to this instance's node, for itself and for all nodes whose links it tunnels.

        Returns the remaining links, on which the caller must send the frames. `skipped` gets nothing.
        """
        return self._fanout.share(frames, skipped)

    def send_all(self, frame: bytes, rooms: Iterable[str] = ()) -> None:
        """Sends a frame to every node. A node without members in any of `rooms` gets it a little later."""
        numbered = self._next_position(frame) + frame
        links = self.share(numbered)
        # Hash the room names to find the nodes without members, whose copy can wait. Skip that if there is only one
        # node, because its frames are never delayed.
        buckets = [bucket_of(room) for room in rooms] if links and len(self._links) > 1 else []
        for link in links:
            hold = hold_seconds(len(self._links)) if buckets and not link.interest.may_have(buckets) else 0
            link.send(numbered, hold)

    def send_local(self, frame: bytes, rooms: Iterable[str]) -> None:
        """Sends a broadcast that is meant only for this worker's sockets.

        It skips the sequence number and the resend backlog if those sockets are all on one node and cannot outlive its
        link. The exception is a broadcast that must follow another worker's bulk operation, because the `AFTER` frame
        that states this order has to stay in the backlog.
        """
        links = [link for link in self._links if link.has_had_clients]
        if self.keeps_sessions or self.removals.is_stamp_due or len(links) > 1:
            self.send_all(frame, rooms)
        elif links:
            links[0].send(frame)

    def send_change(self, frame: bytes) -> None:
        """Sends a bulk join, leave or disconnect to all nodes.

        Later `count` and `presence` queries wait until it is applied.
        """
        for link in self._links:
            link.changes += 1
        self.send_all(frame)

    def send_one(self, link: Link, frame: bytes) -> int:
        """Sends an `EMIT` for one socket to its node, and returns the operation's sequence number."""
        self._emitted = self._position = self._position + 1
        self._backlog.keep(self._position, frame, shared=False, visible=False)
        link.send(outgoing.position(self._position) + frame)
        return self._position

    def stamp_leave(self, link: Link) -> None:
        """Makes another instance's node apply the next leave after the bulk joins that this worker knows of."""
        # Unless a stamp is due, an earlier one has listed those joins on every link.
        if self.removals.is_stamp_due and not link.is_to_own_node:
            link.send(self.removals.whole_stamp())

    def share_removal(self, link: Link, namespace: str, sid: str) -> None:
        """Keeps other workers' events from overtaking a socket's leave or disconnect. Call it after that change.

        It sends a bulk leave of no rooms. That changes nothing, but the nodes announce every bulk leave to all workers,
        and apply those workers' later events only after it.
        """
        # Send nothing if the socket is on the node that started this process, which applies the change before other
        # workers can react to it. The exception is when that node may still be storing a broadcast of this worker.
        may_be_late = not link.is_to_own_node or time.monotonic() - self._published_at < _HELD_SECONDS
        if may_be_late and len(self._members) > 1:
            self.send_park(outgoing.leave_nothing(Target(namespace, [sid]), outgoing.OWN_SOCKETS))

    def send_park(self, frame: bytes) -> None:
        """Sends all nodes an operation whose loss would affect no connected client of another worker.

        An example is `PARK`, which stores a session for recovery.
        """
        self._shared = self._position = self._position + 1
        self._backlog.keep(self._position, frame, shared=True, visible=False)
        numbered = outgoing.position(self._position) + frame
        for link in self.share(numbered):
            link.send(numbered)

    def broadcast(self, to: Target, packet: Packet, for_replay: bool = False) -> None:
        if for_replay or (len(to.rooms) == 1 and self.rules.has_history(*to.rooms)):
            self._published_at = time.monotonic()
            self._publish(to, outgoing.FOR_REPLAY if for_replay else 0, packet)
        else:
            self.send_all(outgoing.broadcast(to, 0, packet), to.rooms)

    def retain(self, to: Target, packet: Packet, is_value: bool) -> None:
        """Updates the rooms' retained event (the one sent at every join) after a broadcast that is not kept for replay.

        With `is_value`, `packet` becomes the retained event; otherwise the node deletes the current one.
        """
        if link := self._choose_submitter():
            link.send(outgoing.retain(to, outgoing.FOR_REPLAY if is_value else 0, packet))

    def broadcast_with_ack(self, to: Target, packet: Packet, on_ack: OnAck, from_all: bool = False) -> None:
        """Broadcasts an event with an ack.

        Calls `on_ack` for the first client's ack or, with `from_all`, for each one.
        """
        self.on_ack_request()
        request = self.requests.next_id()
        frame = outgoing.broadcast_ack(request, ACK_SECONDS * 1000, to, packet)
        self._position += 1
        self._backlog.keep(self._position, frame, shared=False, visible=True, stamp=self._stamp())
        # A node without a link receives the event later, so its clients may still acknowledge it.
        candidates = len(self._links) + self.is_behind()

        def on_reply(outcome: Reply | StarlingError) -> None:
            nonlocal candidates
            if isinstance(outcome, StarlingError) and outcome.code == LINK_LOST:
                # The next link resends the event, so that node's clients may still acknowledge it.
                return
            if isinstance(outcome, StarlingError) or not outcome.result.get("count"):
                candidates -= 1
            elif from_all:
                self.requests.count_acks(request, outcome.result["count"])
            if from_all:
                self.requests.count_acks(request, -_UNCOUNTED)
            if candidates == 0:
                self.requests.forget_ack(request)

        self.requests.expect_ack(request, on_ack, time.monotonic(), candidates * _UNCOUNTED if from_all else 1)
        for link in self._links:
            self.requests.expect(link, request, on_reply, Until.LINK_END)
        numbered = outgoing.position(self._position) + frame
        for link in self.share(numbered):
            link.send(numbered)

    def call_history(self, encode: Callable[[int], bytes]) -> "Future[Reply]":
        """Sends a history request to a node, once this worker's earlier events are stored.

        `encode` gets the request id.
        """
        reply: Future[Reply] = new_future()

        def on_reply(outcome: Reply | StarlingError) -> None:
            if isinstance(outcome, Reply):
                reply.set_result(outcome)
            elif outcome.code == LINK_LOST:
                send()
            else:
                reply.set_exception(outcome)

        def send() -> None:
            if link := self.preferred():
                request = self.requests.next_id()
                self.requests.send(link, request, encode(request), on_reply, Until.FAILOVER)
            else:
                reply.set_exception(StarlingError("unreachable", "no node is linked"))

        self._deferred.append((self._published, send))
        self._send_due_requests()
        return reply

    def _forget_rules(self) -> None:
        # `rules` has each node's settings for which broadcasts are stored. Drop those of nodes that have left, unless
        # all have: the events that wait for a new link still need them.
        if self._members:
            self.rules.retain(self._members | {link.node for link in self._links})

    def _abandon(self, link: Link, reached: Until) -> None:
        if link is self._submitter and reached >= Until.FAILOVER:
            self._submitter = None
        self.requests.abandon(link, reached)

    def _confirm(self, link: Link) -> None:
        mark, request = self._backlog.seal(), self.requests.next_id()

        def on_reply(outcome: Reply | StarlingError) -> None:
            if isinstance(outcome, Reply):
                self._backlog.confirm(link.reached, mark)
                self._confirmable.add(link)

        self._confirmable.remove(link)
        self.requests.send(link, request, outgoing.sync(request), on_reply, Until.LINK_END)

    def _is_keeping(self) -> bool:
        return self._is_dialing and self._backlog.is_intact

    def _give_up(self) -> None:
        if self.is_behind():
            log.warning("Broadcasts for the clients of a node may be lost: no new link came in time")
        self._submit_waiting()

    def _submit_waiting(self) -> None:
        waiting, self._unsubmitted = self._unsubmitted, []
        for number, to, flags, packet in waiting:
            self._submit(number, to, flags | outgoing.RESUBMIT, packet)

    def _next_position(self, frame: bytes) -> bytes:
        """Assigns an operation its sequence number, and keeps it for resending.

        Returns a frame with that number, which must precede the operation on every link.
        """
        is_unlinked = not any(link.ready for link in self._links) and not self._is_keeping()
        if is_unlinked and not self._was_unlinked:
            log.warning(_UNLINKED)
        self._was_unlinked = is_unlinked
        self._shared = self._visible = self._position = self._position + 1
        self._backlog.keep(self._position, frame, shared=True, visible=True, stamp=self._stamp())
        return outgoing.position(self._position)

    def _stamp(self) -> bytes:
        """Sends and returns an `AFTER` frame, or returns no bytes if none is needed.

        It makes each node apply later frames only after the bulk joins, leaves and disconnects of other workers and
        emitters that this worker knows of.
        """
        if stamp := self.removals.take_stamp():
            for link in self.share(stamp):
                link.send(stamp)
        return stamp

    def _send_due_requests(self) -> None:
        while self._deferred and self._deferred[0][0] < next(iter(self._unconfirmed), math.inf):
            self._deferred.popleft()[1]()

    def _settle(self, number: int, failure: str | None) -> None:
        receipt = self._unconfirmed.pop(number)
        if receipt and failure is None:
            receipt.set_result(None)
        elif receipt:
            receipt.set_exception(StarlingError("publish_failed", f"the history may lack an event: {failure}"))
        self._send_due_requests()

    def _publish(self, to: Target, flags: int, packet: Packet) -> None:
        """Sends an event that is stored.

        One node submits it to the room's owner node. The others get a copy that only marks its place in this worker's
        order.
        """
        number = self._position + 1
        marker = outgoing.publish(0, number, to, flags, packet)
        # First submit the events that were waiting for a link. They must be stored before this one, and sending them
        # later would separate this event from the frame with its sequence number.
        if self._unsubmitted and self.preferred():
            self._submit_waiting()
        position = self._next_position(marker)
        if submitter := self._choose_submitter():
            submitter.send(position)
        self._published = number
        self._unconfirmed[number] = issue_receipt()
        self._submit(number, to, flags | outgoing.SUBMIT, packet)
        for link in self.share(position + marker, submitter):
            link.send(position + marker)

    def _choose_submitter(self) -> Link | None:
        self._submitter = self._submitter or self.preferred()
        return self._submitter

    def _submit(self, number: int, to: Target, flags: int, packet: Packet) -> None:
        def on_reply(outcome: Reply | StarlingError) -> None:
            if isinstance(outcome, StarlingError):
                if outcome.code == LINK_LOST:
                    self._submit(number, to, flags | outgoing.RESUBMIT, packet)
                    return
                log.warning("An event for room %r was not stored: %s", "".join(to.rooms), outcome)
            self._settle(number, outcome.message if isinstance(outcome, StarlingError) else None)

        link = self._choose_submitter()
        if link is None and self._is_keeping():
            self._unsubmitted.append((number, to, flags, packet))
        elif link is None:
            log.warning("An event for room %r may not have been stored: no node is linked", "".join(to.rooms))
            self._settle(number, "no node is linked")
        else:
            request = self.requests.next_id()
            self.requests.send(
                link, request, outgoing.publish(request, number, to, flags, packet), on_reply, Until.FAILOVER
            )
