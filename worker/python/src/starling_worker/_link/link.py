"""The state of one link to a node: upgrade, output buffer, credit and liveness. It performs no I/O."""

from collections import deque
from collections.abc import Callable, Iterator
from functools import partial

from .._base.errors import StarlingError
from .._base.options import Address, Options
from .._wire import incoming, outgoing
from .._wire.fields import Json, Splitter
from . import tls, upgrade
from .interest import Interest

# Time is counted in periodic ticks, so that a blocked worker does not mistake its own pause for a silent node.
TICK_SECONDS = 0.25
_PING_TICKS = 8
_SILENCE_TICKS = 40
# Requests avoid a node that has been silent for more ticks than this. A node normally sends PING every 250 ms.
AVOID_TICKS = 6
# If a node announces a longer PING interval, requests avoid it only after it has missed this many pings.
_AVOID_PINGS = 3

_WINDOW = 4 << 20

_HOLD_SECONDS_PER_NODE = 0.001
_MAX_HOLD_SECONDS = 0.02
_MAX_HELD_BYTES = 256 << 10


def hold_seconds(nodes: int) -> float:
    """How long to delay a frame that probably has no recipient on its node, so that it shares a write.

    Each write wakes a node, so a delay saves work. It is short because a socket that joins or leaves the room meanwhile
    gets an older event or misses one.
    """
    return min((nodes - 1) * _HOLD_SECONDS_PER_NODE, _MAX_HOLD_SECONDS)


class Link:
    """The state of one link to a node. Frames are buffered until the HTTP upgrade is complete and `HELLO` is available.

    The link performs no I/O. Its driver (`_asyncio` or `_threaded`) sets `on_output` and `on_failure`, and reports the
    link's end to the worker exactly once. After `on_output`, the driver writes at once if `urgent` is set, and
    otherwise after `hold` seconds or at the next `on_output`.

    `on_upgrade` receives the node's number, and can raise an error to end the link before `HELLO`. `backlog_for` then
    returns the `backlog` field of `HELLO` for that node, and the frames to resend.
    """

    def __init__(self, address: Address, options: Options, hello: Json | None = None) -> None:
        self.address = address
        self.tls = tls.context_at(address, options.tls)
        self.verify = partial(tls.verify, address, options.key)
        self.server_name = tls.server_name(address, options.seeds)
        self.node: object = None
        self.accepted: upgrade.Accepted | None = None
        self.reached: int | None = None
        """The number of the node that this link has reached. None until `HELLO` is in the output buffer."""
        self.resumes = options.resume
        self.recovers = options.recover
        self.moves_sockets = False
        """Whether the node can move a connected socket to the worker of a routing key."""
        self.draining = False
        self.has_had_clients = False
        self.is_to_own_node = False
        self.interest = Interest()
        self.inbox: deque[incoming.Frame] = deque()
        """The frames received from the node that are not handled yet, because client packets are handled in batches."""
        self.urgent = True
        self.hold = 0.0
        self.changes = 0
        self._silence_ticks = _SILENCE_TICKS
        self.failure: StarlingError | None = None
        self.on_output: Callable[[], object] = lambda: None
        self.on_failure: Callable[[], object] = lambda: None
        self.on_upgrade: Callable[[int], object] = lambda _: None
        self.backlog_for: Callable[[int], tuple[Json, bytes]] | None = None
        self.upgrade_request = upgrade.request(address, options.key)
        self._limit = options.max_buffer
        self._response = b""
        self._splitter = Splitter()
        self._hello = hello
        self._output = bytearray()
        self._consumed = 0
        self._avoid_ticks: float = AVOID_TICKS
        self._ticks = 0
        self._last_input = 0

    @property
    def home(self) -> "Link | None":
        """The link through which this one is tunnelled, or None if this one has its own socket."""
        return None

    @property
    def has_room(self) -> bool:
        """Whether the output buffer has enough space to resend all unconfirmed operations."""
        return len(self._output) <= self._limit // 8

    @property
    def ready(self) -> bool:
        return self.node is not None and self.failure is None

    @property
    def quiet_ticks(self) -> int:
        return self._ticks - self._last_input

    @property
    def silent(self) -> bool:
        """Whether requests must avoid the node. It still gets every broadcast, because it may only be paused."""
        return self.quiet_ticks > self._avoid_ticks

    def greet(self, hello: Json) -> None:
        """Sends `HELLO` now, or when the upgrade is complete."""
        self._hello = hello
        if self.accepted:
            self._last_input = self._ticks
            try:
                self._begin(self.accepted, hello)
            except StarlingError as error:
                self.fail(error)

    def expect_pings(self, seconds: float) -> None:
        self._avoid_ticks = max(AVOID_TICKS, _AVOID_PINGS * seconds / TICK_SECONDS)

    def send_change(self, frame: bytes) -> None:
        """Sends a frame that changes the members of a room or their users. A later query waits until it has effect."""
        self.changes += 1
        self.send(frame)

    def send(self, frame: bytes, hold: float = 0) -> None:
        """Buffers a frame for the node. It may wait up to `hold` seconds, so that other frames share its write."""
        if self.failure:
            return
        if len(self._output) > self._limit:
            self.fail(StarlingError("overflow", f"more than {self._limit} bytes of output are waiting (max_buffer)"))
            return
        was_empty = not self._output
        self._output += frame
        if self.urgent:
            return
        self.hold, self.urgent = hold, not hold or len(self._output) >= _MAX_HELD_BYTES
        if self.urgent or was_empty:
            self.on_output()

    def take_output(self) -> bytearray:
        """Removes and returns all frames that are ready to be written."""
        if self.reached is None:
            return bytearray()
        output, self._output, self.urgent = self._output, bytearray(), False
        return output

    def receive(self, data: bytes) -> Iterator[incoming.Frame]:
        self._last_input = self._ticks
        if self.accepted is None:
            self._response += data
            self.accepted = upgrade.parse_response(self._response)
            if self.accepted is None:
                return
            self._response, data = b"", self.accepted.rest
            if self._hello is not None:
                self._begin(self.accepted, self._hello)
        for body in self._splitter.feed(data):
            frame = incoming.decode(body)
            if frame is not None:
                yield frame

    def consume(self, cost: int) -> None:
        """Counts handled bytes, and returns flow-control credit to the node, a quarter of the window at a time."""
        self._consumed += cost
        if self._consumed >= _WINDOW // 4:
            self.send(outgoing.credit(self._consumed))
            self._consumed = 0

    def allow_silence(self, seconds: float) -> None:
        """Sets how long the node may be silent before the link ends. It is never less than the default."""
        self._silence_ticks = max(_SILENCE_TICKS, round(seconds / TICK_SECONDS))

    def tick(self) -> None:
        self._ticks += 1
        if self.quiet_ticks > self._silence_ticks:
            self.fail(StarlingError("timeout", f"the node sent nothing for {self._silence_ticks * TICK_SECONDS:g} s"))
        elif self._ticks % _PING_TICKS == 0:
            self.send(outgoing.PING)

    def fail(self, failure: StarlingError) -> None:
        """Discards the output and makes the driver close the socket. Only the first failure is recorded."""
        if self.failure is None:
            self.failure = failure
            self._output = bytearray()
            self.on_failure()

    def connection_failed(self, error: OSError) -> None:
        """Fails the link, and names the remedy, if `error` is a TLS failure that a retry cannot fix."""
        if self.reached is None and (failure := tls.explain(error)):
            self.fail(failure)

    def _begin(self, accepted: upgrade.Accepted, hello: Json) -> None:
        self.on_upgrade(accepted.node)
        self.reached, resent = accepted.node, b""
        if self.backlog_for:
            hello["backlog"], resent = self.backlog_for(accepted.node)
        self._send_first(outgoing.hello({**hello, "window": _WINDOW}) + resent)

    def _send_first(self, frames: bytes) -> None:
        self._output[:0] = frames
        self.on_output()
