"""Chooses the transport of a link to another node.

The link is tunnelled ("carried") through this instance's own node if that node can open the tunnel, and otherwise uses
a TCP socket. Both candidates stop before `HELLO`, so the one that is not chosen has no effect on its node.

Invariant: a socket replaces a stalled carried link only if that link has no clients, because a new link disconnects the
clients of the old one.
"""

from collections.abc import Callable

from .._base.errors import StarlingError
from .._base.options import Address
from .carrier import CarriedLink, Carrier
from .link import Link

# How long to wait for the link to this instance's own node, which tunnels the links to other nodes, to be restored.
# After that, another node is dialled over TCP instead.
_HOME_TICKS = 4
# The time between attempts to tunnel through this instance's node (over QUIC) while the TCP dial has not connected.
_CARRY_AGAIN_TICKS = 2
# The time between dials over TCP while a node's tunnelled link is stalled.
_PROBE_AGAIN_TICKS = 4
# How long a tunnelled link must stay stalled after a TCP connection to its node has opened, before TCP replaces it. A
# node that was only paused responds on both within this time. It is two ticks because the first may be short.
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
            # Use the tunnel only once the link to this instance's node has buffer space. All tunnels share that link,
            # and the operations that are resent on a new tunnel must not overflow it.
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
            # Dial the tunnel through this instance's node, which is preferred to TCP. If TCP has connected, this is the
            # last try. Earlier ones may have failed only because a starting node accepts TCP before it joins its peers.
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
