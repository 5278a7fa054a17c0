"""Chooses the transport of a link to another node: a carried one if the home node can open it, or else a socket.

The links of an attempt stop before `HELLO`, so the one that is not chosen has no effect on its node.

Invariant: a socket replaces a stalled carried link only if that has no clients, because a new link disconnects the
clients of the old one.
"""

from collections.abc import Callable

from .._base.errors import StarlingError
from .._base.options import Address
from .carrier import CarriedLink, Carrier
from .link import Link

# How long an attempt waits for a new home link before it opens a socket.
_HOME_TICKS = 4
# The time between dials over QUIC while a socket does not connect.
_CARRY_AGAIN_TICKS = 2
# The time between dials over TCP while a link is stalled.
_PROBE_AGAIN_TICKS = 4
# A node that was only paused responds on both ways within this time, of which the first tick may be short.
_CONFIRM_TICKS = 2

OpenSocket = Callable[[Address], Link]


class _Dial:
    def __init__(self, address: Address, node: int, open_socket: OpenSocket) -> None:
        self.ticks = 0
        self._address = address
        self._node = node
        self._open_socket = open_socket
        self._direct: Link | None = None
        self._carried: CarriedLink | None = None
        self._due = 0

    def tick(self) -> None:
        self.ticks += 1
        if self._direct:
            self._direct.tick()

    def end(self, chosen: Link | None = None) -> None:
        for link in (self._direct, self._carried):
            if link and link is not chosen:
                link.fail(StarlingError("closed", "the connection is not needed"))


class Attempt(_Dial):
    """One attempt to reach a node that has no link."""

    _is_last_dial = False

    def advance(self, carrier: Carrier | None) -> Link | None:
        """Returns the outcome once there is one: a link that awaits its `HELLO`, or one that has failed."""
        carried, direct = self._carried, self._direct
        if carried and not carried.failure:
            # The backlogs of all carried links must not fill the buffer of their one socket together.
            return carried if carried.accepted and carried.home.has_room else None
        if direct and direct.failure:
            if carried and carried.failure:
                reasons = f"{direct.failure.message}; over QUIC: {carried.failure.message}"
                direct.failure = StarlingError(direct.failure.code, reasons)
            return direct
        is_connected = bool(direct and direct.accepted)
        if is_connected and (self._is_last_dial or not carrier):
            return direct
        if not direct and (carried or (not carrier and self.ticks >= _HOME_TICKS)):
            self._direct, self._due = self._open_socket(self._address), self.ticks + _CARRY_AGAIN_TICKS
        elif carrier and (is_connected or self.ticks >= self._due):
            # A node that has just started accepts sockets before it has joined the mesh.
            self._is_last_dial, self._due = is_connected, self.ticks + _CARRY_AGAIN_TICKS
            self._carried = carrier.dial(self._node, self._address)
        return None


class Probe(_Dial):
    """Finds out whether the node of a stalled link responds over TCP."""

    _connected_at: int | None = None

    def advance(self) -> Link | None:
        """Returns the link that can replace the stalled one, once there is one."""
        direct = self._direct
        if direct is None:
            if self.ticks >= self._due:
                self._direct = self._open_socket(self._address)
        elif direct.failure or (direct.accepted and direct.accepted.node != self._node):
            self.end()
            self._direct, self._connected_at, self._due = None, None, self.ticks + _PROBE_AGAIN_TICKS
        elif self._connected_at is None:
            self._connected_at = self.ticks if direct.accepted else None
        elif self.ticks >= self._connected_at + _CONFIRM_TICKS:
            return direct
        return None
