"""The links to all nodes, and the operations that are sent on every link.

Invariant: all events for history rooms are submitted through one link until that link is removed, so the rooms' owners
store them in the order of issue.
"""

import logging
import math
import re
import secrets
import string
import time
from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future

from . import _outgoing
from ._errors import StarlingError
from ._incoming import Reply
from ._link import Link
from ._options import Address, Options
from ._requests import ACK_SECONDS, LINK_LOST, OnAck, Requests, new_future
from ._wire import Json, Packet, Target

log = logging.getLogger("starling_worker")


class Links:
    def __init__(self, options: Options) -> None:
        self.requests = Requests()
        self._options = options
        self._id = "".join(secrets.choice(string.ascii_letters + string.digits) for _ in range(8))
        self._links: list[Link] = []
        self._history: list[re.Pattern[str]] = []
        self._published = 0
        self._submitter: Link | None = None
        # The numbers of the events that await the owner's reply, and the reads that wait for events up to a number.
        self._unconfirmed: OrderedDict[int, None] = OrderedDict()
        self._reads: deque[tuple[int, Callable[[], None]]] = deque()

    def __iter__(self) -> Iterator[Link]:
        return iter(self._links)

    def add(self, address: Address) -> Link:
        hello = {"id": self._id, "name": self._options.name, "standby": self._options.standby, "pongs": False}
        link = Link(address, self._options, {**hello, "seq": 0, "number": self._published})
        self._links.append(link)
        return link

    def remove(self, link: Link) -> None:
        self._links.remove(link)
        if link is self._submitter:
            self._submitter = None
        self.requests.link_ended(link)

    def oldest_ready(self) -> Link | None:
        return next((link for link in self._links if link.ready), None)

    def set_history(self, patterns: list[str]) -> None:
        self._history = [re.compile(".*".join(map(re.escape, each.split("*"))), re.DOTALL) for each in patterns]

    def has_history(self, room: str) -> bool:
        return any(pattern.fullmatch(room) for pattern in self._history)

    def send_all(self, frame: bytes) -> None:
        for link in self._links:
            link.send(frame)

    def broadcast(self, to: Target, packet: Packet) -> None:
        if len(to.rooms) == 1 and self.has_history(*to.rooms):
            self._publish(to, packet)
        else:
            self.send_all(_outgoing.broadcast(to, 0, packet))

    def broadcast_with_ack(self, to: Target, packet: Packet, on_ack: OnAck) -> None:
        """Calls `on_ack` for the first client that acknowledges the event."""
        request = self.requests.next_id()
        frame = _outgoing.broadcast_ack(request, ACK_SECONDS * 1000, to, packet)
        candidates = len(self._links)

        def on_reply(outcome: Reply | StarlingError) -> None:
            nonlocal candidates
            if isinstance(outcome, StarlingError) or not outcome.result.get("count"):
                candidates -= 1
            if candidates == 0:
                self.requests.forget_ack(request)

        self.requests.expect_ack(request, on_ack, time.monotonic())
        for link in self._links:
            self.requests.send(link, request, frame, on_reply)

    def read(self, namespace: str, room: str, query: Json) -> "Future[Reply]":
        """Reads a room's history after this worker's earlier events have been stored, so that it includes them."""
        reply: Future[Reply] = new_future()

        def send() -> None:
            if link := self.oldest_ready():
                self.requests.call(link, lambda request: _outgoing.read(request, namespace, room, query), reply)
            else:
                reply.set_exception(StarlingError("unreachable", "no node is linked"))

        self._reads.append((self._published, send))
        self._send_due_reads()
        return reply

    def _send_due_reads(self) -> None:
        while self._reads and self._reads[0][0] < next(iter(self._unconfirmed), math.inf):
            self._reads.popleft()[1]()

    def _settle(self, number: int) -> None:
        del self._unconfirmed[number]
        self._send_due_reads()

    def _publish(self, to: Target, packet: Packet) -> None:
        """One node submits the event to the room's owner. The others get a marker for its place in the order."""
        number = self._published + 1
        marker = _outgoing.publish(0, number, to, 0, packet)
        self._published = number
        self._unconfirmed[number] = None
        submitter = self._submit(number, to, _outgoing.SUBMIT, packet)
        for link in self._links:
            if link is not submitter:
                link.send(marker)

    def _submit(self, number: int, to: Target, flags: int, packet: Packet) -> Link | None:
        def on_reply(outcome: Reply | StarlingError) -> None:
            if isinstance(outcome, StarlingError):
                if outcome.code == LINK_LOST:
                    self._submit(number, to, _outgoing.SUBMIT | _outgoing.RESUBMIT, packet)
                    return
                log.warning("An event for room %r was not stored: %s", *to.rooms, outcome)
            self._settle(number)

        link = self._submitter = self._submitter or self.oldest_ready()
        if link is None:
            log.warning("An event for room %r may not have been stored: no node is linked", *to.rooms)
            self._settle(number)
        else:
            request = self.requests.next_id()
            self.requests.send(link, request, _outgoing.publish(request, number, to, flags, packet), on_reply)
        return link
