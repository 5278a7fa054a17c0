"""The addresses that an HTTP server requests, and the sockets that it gets for them.

A parent process of Gunicorn or Uvicorn would bind before anything is known about the application. It gets an unbound
socket instead. Its children share that socket, so the first one that has loaded the application binds it for all.
"""

import contextlib
import errno
import os
import socket
from collections.abc import Iterable
from typing import Any, NamedTuple

from . import control

_PRIVATE_HOST = "127.0.0.1"
_BACKLOG = 2048

# The private ports of servers that have started without Socket.IO.
_waiting_ports: set[int] = set()


class Address(NamedTuple):
    host: str
    port: int
    ipv6_only: bool = False
    reuse_port: bool = False

    @classmethod
    def resolve(cls, family: int, host: str, port: int, reuse_port: bool = False) -> "Address":
        """The address that `bind` would use on a socket of this family."""
        found = socket.getaddrinfo(host or None, port, family, socket.SOCK_STREAM, 0, socket.AI_PASSIVE)
        return cls(str(found[0][4][0]), int(port), reuse_port=reuse_port)

    @classmethod
    def resolve_all(cls, family: int, hosts: Iterable[str | None], port: int, reuse_port: bool) -> "list[Address]":
        """The addresses of asyncio and Tornado, which skip IPv6 if the machine lacks it."""
        found = {
            str(info[4][0]): None
            for host in hosts
            for info in socket.getaddrinfo(host or None, port, family, socket.SOCK_STREAM, 0, socket.AI_PASSIVE)
        }
        addresses = [cls(host, int(port), ":" in host, reuse_port) for host in found]
        return [each for each in addresses if each._replace(port=0).is_free()] or addresses

    def new_socket(self) -> socket.socket:
        family = socket.AF_INET6 if ":" in self.host else socket.AF_INET
        listener = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if self.ipv6_only:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        return listener

    def bound_socket(self, reuse_port: bool = False) -> socket.socket:
        listener = self.new_socket()
        try:
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, reuse_port)
            listener.bind((self.host, self.port))
        except OSError:
            listener.close()
            raise
        return listener

    def check(self) -> None:
        """Raises the error that `bind` would, unless it is the node that has the address."""
        try:
            self.bound_socket(self.reuse_port).close()
        except OSError as error:
            if error.errno != errno.EADDRINUSE or not self.is_held_by_node():
                raise

    def is_held_by_node(self) -> bool:
        return str(self.port) == os.environ.get("STARLING_RUN_NODE_PORT") or control.port_state(self.port) != "free"

    def is_kept_by_node(self) -> bool:
        """Whether this is the address in `server.listen`, which the node never gives up."""
        return str(self.port) == os.environ.get("STARLING_RUN_NODE_PORT") and not self.is_free()

    def reclaim(self) -> None:
        """Makes the node give up the address for a stock server. Ends the process if the node keeps it."""
        control.release(self.port)
        # With SO_REUSEPORT the server could bind, but the node would still get a share of its connections.
        if self.is_kept_by_node():
            control.refuse(f"a stock server cannot listen on port {self.port} beside the node: remove server.listen")

    def is_free(self) -> bool:
        with contextlib.suppress(OSError), self.bound_socket():
            return True
        return False


class Reservation(NamedTuple):
    """A server's socket that is not bound to the address that the server has requested."""

    listener: Any
    address: Address
    backlog: int = _BACKLOG
    spare: socket.socket | None = None
    """A socket at the address, for a child that lacks its parent's right to bind there."""

    def port(self) -> int:
        return int(self.listener.getsockname()[1])

    def has_other_port(self) -> bool:
        """Whether this process, or one that shares the socket, has bound it to a private port."""
        return self.port() not in (0, self.address.port)

    def bind_private(self, port: int) -> bool:
        """Returns false if another server has the port. A port of 0 stands for any."""
        host = f"::ffff:{_PRIVATE_HOST}" if self.listener.family == socket.AF_INET6 else _PRIVATE_HOST
        if self.port() == self.address.port:
            return False
        try:
            # Otherwise two applications could share the private port.
            self.listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 0)
            self._listen(host, port)
        except OSError:
            return False
        return port in (0, self.port())

    def bind_requested(self) -> None:
        self.address.reclaim()
        if self.spare is None and not self.has_other_port():
            self.listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, self.address.reuse_port)
            self._listen(self.address.host, self.address.port)
            return
        # An earlier child has bound the shared socket to the private port, so each later one needs its own.
        with self.spare or self.address.bound_socket(reuse_port=True) as own:
            own.listen(self.backlog)
            own.setblocking(os.get_blocking(self.listener.fileno()))
            os.dup2(own.fileno(), self.listener.fileno(), os.get_inheritable(self.listener.fileno()))

    def _listen(self, host: str, port: int) -> None:
        try:
            self.listener.bind((host, port))
        except OSError:
            # A sibling may have been first.
            if not self.port():
                raise
        self.listener.listen(self.backlog)


def held_ports() -> set[str]:
    """The ports on which the node has listened since before this command."""
    return set(filter(None, map(os.environ.get, ("STARLING_RUN_OWN_PORT", "STARLING_RUN_NODE_PORT"))))


def private_address() -> Address:
    return Address(_PRIVATE_HOST, int(os.environ["STARLING_HTTP_PORT"]))


def note_waiting_port(port: int) -> Address:
    _waiting_ports.add(port)
    return Address(_PRIVATE_HOST, port)


def set_private_port(port: int) -> None:
    os.environ["STARLING_HTTP_PORT"] = str(port)


def is_private(listener: Any) -> bool:
    address = listener.getsockname()
    return isinstance(address, tuple) and address[1] in (private_address().port, *_waiting_ports)


def is_private_port_taken() -> bool:
    return not private_address().is_free()


def give_to_node(addresses: list[Address], is_first: bool) -> None:
    # After an edit, the child of a reloader can request another port than its predecessor.
    replace = is_first and not addresses[0].is_held_by_node()
    control.listen([address._asdict() for address in addresses], replace)
