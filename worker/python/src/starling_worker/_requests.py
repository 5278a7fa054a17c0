"""Matches the replies and acks of nodes to the requests that wait for them."""

from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

from ._errors import StarlingError
from ._incoming import Ack, Reply
from ._link import Link
from ._wire import Packet

T = TypeVar("T")

OnReply = Callable[[Reply | StarlingError], None]
OnAck = Callable[[Packet], object]

# python-socketio keeps a callback forever, but a node needs a limit for a client of another worker.
ACK_SECONDS = 600

LINK_LOST = "link_lost"


def new_future() -> "Future[T]":
    """A future that a waiter cannot cancel, so that setting its result never fails."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()
    return future


class Requests:
    def __init__(self) -> None:
        self._last_id = 0
        self._replies: dict[tuple[Link, int], OnReply] = {}
        self._acks: dict[int, tuple[float, OnAck]] = {}

    def next_id(self) -> int:
        self._last_id = self._last_id % 0xFFFF_FFFF + 1
        return self._last_id

    def send(self, link: Link, request: int, frame: bytes, on_reply: OnReply) -> None:
        """`on_reply` is called exactly once: with the reply, the node's error, or the loss of the link."""
        self._replies[link, request] = on_reply
        link.send(frame)

    def call(self, link: Link, encode: Callable[[int], bytes], into: "Future[Reply] | None" = None) -> "Future[Reply]":
        future: Future[Reply] = into or new_future()

        def settle(outcome: Reply | StarlingError) -> None:
            if isinstance(outcome, Reply):
                future.set_result(outcome)
            else:
                future.set_exception(outcome)

        request = self.next_id()
        self.send(link, request, encode(request), settle)
        return future

    def on_reply(self, link: Link, reply: Reply) -> None:
        error = reply.result.get("error")
        outcome = StarlingError(error["code"], error["message"]) if error else reply
        if on_reply := self._replies.pop((link, reply.request), None):
            on_reply(outcome)

    def link_ended(self, link: Link) -> None:
        for key in [key for key in self._replies if key[0] is link]:
            self._replies.pop(key)(StarlingError(LINK_LOST, f"the link to {link.address} ended: {link.failure}"))

    def expect_ack(self, request: int, on_ack: OnAck, now: float) -> None:
        self._acks[request] = (now + ACK_SECONDS, on_ack)

    def forget_ack(self, request: int) -> None:
        self._acks.pop(request, None)

    def take_ack(self, ack: Ack) -> OnAck | None:
        """Returns the callback for the first ack of a request, and None for later ones."""
        entry = self._acks.pop(ack.request, None)
        return entry[1] if entry else None

    def expire_acks(self, now: float) -> None:
        # Insertion order is deadline order.
        while self._acks and self._acks[oldest := next(iter(self._acks))][0] <= now:
            del self._acks[oldest]
