"""Matches the replies and acks of nodes to the requests that wait for them."""

from collections.abc import Callable
from concurrent.futures import Future
from enum import IntEnum, auto
from typing import TypeVar

from .._base.errors import StarlingError
from .._wire.fields import Packet
from .._wire.incoming import Ack, Reply
from .link import Link

T = TypeVar("T")

OnReply = Callable[[Reply | StarlingError], None]
OnAck = Callable[[Packet], object]

# How long a broadcast's acks are awaited. python-socketio would wait for ever, but a node needs a limit.
ACK_SECONDS = 600
# For how long after an emit that expects an ack the worker keeps its TCP links, instead of replacing them with links
# tunnelled through its own node. A replacement could lose the ack. The value is the default timeout of
# python-socketio's `call`, so later acks are rare.
_PROMPT_ACK_SECONDS = 60

LINK_LOST = "link_lost"


class Until(IntEnum):
    """How long a request waits for a node that does not reply. It then fails with `LINK_LOST`."""

    SILENCE = auto()
    FAILOVER = auto()
    """The request fails once its node is silent and another node can take it."""
    LINK_END = auto()


def new_future() -> "Future[T]":
    """A future that a waiter cannot cancel, so that setting its result never fails."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()
    return future


class Requests:
    def __init__(self) -> None:
        self._last_id = 0
        self._replies: dict[tuple[Link, int], tuple[OnReply, Until]] = {}
        self._acks: dict[int, tuple[float, OnAck, int]] = {}

    def next_id(self) -> int:
        self._last_id = self._last_id % 0xFFFF_FFFF + 1
        return self._last_id

    def expect(self, link: Link, request: int, on_reply: OnReply, until: Until) -> None:
        """Registers `on_reply`, which is called exactly once: with the reply, an error, or the loss of the link."""
        self._replies[link, request] = on_reply, until

    def send(self, link: Link, request: int, frame: bytes, on_reply: OnReply, until: Until) -> None:
        self.expect(link, request, on_reply, until)
        link.send(frame)

    def call(self, link: Link, encode: Callable[[int], bytes]) -> "Future[Reply]":
        future: Future[Reply] = new_future()

        def settle(outcome: Reply | StarlingError) -> None:
            if isinstance(outcome, Reply):
                future.set_result(outcome)
            else:
                future.set_exception(outcome)

        request = self.next_id()
        self.send(link, request, encode(request), settle, Until.SILENCE)
        return future

    def on_reply(self, link: Link, reply: Reply) -> None:
        error = reply.result.get("error")
        outcome = StarlingError(error["code"], error["message"]) if error else reply
        if waiting := self._replies.pop((link, reply.request), None):
            waiting[0](outcome)

    def abandon(self, link: Link, reached: Until) -> None:
        """Fails the link's pending requests, oldest first, unless their `Until` limit is later than `reached`."""
        for key in [key for key, (_, until) in self._replies.items() if key[0] is link and until <= reached]:
            on_reply, _ = self._replies.pop(key)
            on_reply(StarlingError(LINK_LOST, f"the node at {link.address} did not reply"))

    def awaits(self, link: Link, now: float) -> bool:
        """Whether a reply or the ack of a recent event may arrive on this link."""
        newest = next(reversed(self._acks.values()), None)
        awaits_ack = newest is not None and now < newest[0] - ACK_SECONDS + _PROMPT_ACK_SECONDS
        return awaits_ack or any(of is link for of, _ in self._replies)

    def expect_ack(self, request: int, on_ack: OnAck, now: float, count: int = 1) -> None:
        self._acks[request] = (now + ACK_SECONDS, on_ack, count)

    def count_acks(self, request: int, change: int) -> None:
        """Changes the number of acks that a request still expects."""
        if request in self._acks:
            deadline, on_ack, count = self._acks[request]
            self._acks[request] = deadline, on_ack, count + change
            if count + change <= 0:
                self.forget_ack(request)

    def forget_ack(self, request: int) -> None:
        self._acks.pop(request, None)

    def take_ack(self, ack: Ack) -> OnAck | None:
        """Returns the callback for an ack that its request expects."""
        entry = self._acks.get(ack.request)
        self.count_acks(ack.request, -1)
        return entry[1] if entry else None

    def expire_acks(self, now: float) -> None:
        # Only the oldest entries can have expired, because insertion order is deadline order.
        while self._acks and self._acks[oldest := next(iter(self._acks))][0] <= now:
            del self._acks[oldest]
