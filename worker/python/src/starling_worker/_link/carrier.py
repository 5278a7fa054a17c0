"""Tunnels ("carries") the links to other nodes inside the home link, which leads to this instance's own node.

Invariants: wrapped frames enter the home link in the order of the calls, so frames for one node and for all keep their
order. A carried link has no socket, thread or timer: the home node reports its silence and its end.
"""

from collections.abc import Iterator

from .._base.errors import StarlingError
from .._base.options import Address, Options
from .._wire import outgoing
from .._wire.incoming import Dialed, Ended, Envelope, Silence
from .link import AVOID_TICKS, Link
from .upgrade import Accepted, check_revision

_RUN_BYTES = 256 << 10
# The codes in an `ENDED` frame for why a tunnelled link has ended.
UNREACHABLE = 1
_OVERFLOW = 2


class CarriedLink(Link):
    """A link that is tunnelled through this instance's own node.

    `accepted` is set once that node has opened the tunnel. Nothing may be sent before `greet` has sent `HELLO`.
    """

    def __init__(self, home: Link, number: int, node: int, address: Address, options: Options) -> None:
        super().__init__(address, options)
        self._home = home
        self._number = number
        self._dialed_node = node
        self._is_silent = False

    @property
    def home(self) -> Link:
        return self._home

    @property
    def ready(self) -> bool:
        return super().ready and self._home.failure is None

    @property
    def quiet_ticks(self) -> int:
        return AVOID_TICKS + 1 if self._is_silent else self._home.quiet_ticks

    @property
    def should_give_way(self) -> bool:
        """Whether TCP should replace this tunnelled link: its node is silent, and the link has had no clients."""
        return self._is_silent and self.failure is None and not self.has_had_clients

    def send(self, frame: bytes, hold: float = 0) -> None:
        """Sends a frame through the tunnel.

        `hold` is ignored, because this instance's node decides how long a frame waits.
        """
        if self.failure is None:
            self._home.send(outgoing.to_one(self._number, frame))

    def note(self, envelope: Envelope) -> None:
        """Applies a report of this instance's node about the tunnel: that it has opened, is silent, or has ended."""
        match envelope:
            case Dialed():
                try:
                    check_revision(envelope.revision)
                    self.accepted = Accepted(self._dialed_node, b"")
                except StarlingError as error:
                    self.fail(error)
            case Silence():
                self._is_silent = envelope.silent
            case Ended():
                code = "overflow" if envelope.cause == _OVERFLOW else "unreachable"
                self.fail(StarlingError(code, envelope.message))

    def _send_first(self, frames: bytes) -> None:
        for run in _runs(frames):
            self.send(run)


class Carrier:
    def __init__(self, home: Link, options: Options) -> None:
        self.home = home
        self._options = options
        self._links: dict[int, CarriedLink] = {}
        self._ended: list[CarriedLink] = []
        self._last_number = 0

    def dial(self, node: int, address: Address) -> CarriedLink:
        number = self._last_number = self._last_number + 1
        link = self._links[number] = CarriedLink(self.home, number, node, address, self._options)
        link.on_failure = lambda: self._hang_up(number)
        self.home.send(outgoing.dial(number, node, self._options.max_buffer))
        return link

    def find(self, number: int) -> CarriedLink | None:
        """The tunnelled link with this number, or None if it has ended."""
        return self._links.get(number)

    def take_ended(self) -> list[CarriedLink]:
        """The tunnelled links that have ended since the last call.

        They have no socket whose reader would report that.
        """
        if self.home.failure:
            for link in [*self._links.values()]:
                link.fail(StarlingError("unreachable", "the link to this instance's node has ended"))
        ended, self._ended = self._ended, []
        return ended

    def _hang_up(self, number: int) -> None:
        self._ended.append(self._links.pop(number))
        self.home.send(outgoing.hang_up(number))


def _runs(frames: bytes) -> Iterator[bytes]:
    """Splits a sequence of frames, at frame boundaries, into chunks of about `_RUN_BYTES`."""
    start = end = 0
    while end < len(frames):
        end += 4 + int.from_bytes(frames[end : end + 4], "big")
        if end - start >= _RUN_BYTES or end == len(frames):
            yield frames[start:end]
            start = end
