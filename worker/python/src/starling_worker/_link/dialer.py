"""Connects to one of the addresses of a host name.

A node can accept a connection and still not serve, because it is starting, draining or frozen. So each attempt begins
with the address that has been unused for the longest time.
"""

import asyncio
import socket
import ssl
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from .._base.options import Address
from .tls import OtherSecretError

_AddressInfo = tuple[socket.AddressFamily, socket.SocketKind, int, str, Any]
_Handshake = Callable[[socket.socket], socket.socket]


class Dialer:
    def __init__(self, timeout: float) -> None:
        """`timeout` applies to each address."""
        self._timeout = timeout
        self._last_used: dict[Address, dict[object, float]] = {}

    def connect(self, address: Address, secure: _Handshake = lambda tcp: tcp) -> socket.socket:
        """Connects to the first address of the host that works.

        An address is skipped if the TLS handshake `secure` finds a node of another cluster there, as after a stale DNS
        record.
        """
        failure = OSError(f"{address.host} has no address")
        for family, kind, protocol, _, place in self._in_turn(address, _resolve(address)):
            stream = None
            try:
                stream = socket.socket(family, kind, protocol)
                stream.settimeout(self._timeout)
                stream.connect(place)
                stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            except OSError as error:
                failure = failure if isinstance(failure, OtherSecretError) else _with_cause(error, address)
                if stream:
                    stream.close()
                continue
            try:
                return secure(stream)
            except OtherSecretError as error:
                failure = error
        raise failure

    async def open(self, address: Address, **options: Any) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """As `connect`, with the options of `asyncio.open_connection`."""
        failure = OSError(f"{address.host} has no address")
        hosts: Iterator[str] = iter([address.host])
        if address.is_name:
            found = await asyncio.get_running_loop().getaddrinfo(address.host, address.port, type=socket.SOCK_STREAM)
            hosts = (place[0] for *_, place in self._in_turn(address, found))
        for host in hosts:
            try:
                return await asyncio.wait_for(asyncio.open_connection(host, address.port, **options), self._timeout)
            except OSError as error:
                # Keep an earlier TLS error, because it explains more than a refused connection at another address of
                # the host.
                failure = failure if isinstance(failure, ssl.SSLError) else _with_cause(error, address)
        raise failure

    def _in_turn(self, address: Address, found: Sequence[_AddressInfo]) -> Iterator[_AddressInfo]:
        earlier = self._last_used.get(address, {})
        used = {each[4]: earlier.get(each[4], 0.0) for each in found}
        if len(used) > 1:
            self._last_used[address] = used
        for each in sorted(found, key=lambda each: used[each[4]]):
            used[each[4]] = time.monotonic()
            yield each


def _with_cause(error: OSError, address: Address) -> OSError:
    if address.is_worker_port and isinstance(error, TimeoutError):
        return TimeoutError(f"timed out; a firewall may block TCP port {address.port}")
    return error


def _resolve(address: Address) -> Sequence[_AddressInfo]:
    # Pass the arguments by position, because Eventlet 0.33 gives the parameters other names.
    return socket.getaddrinfo(address.host, address.port, socket.AF_UNSPEC, socket.SOCK_STREAM)
