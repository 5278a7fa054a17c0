"""Reports each HTTP server to the supervisor before it listens.

The supervisor decides whether the node takes over the server's addresses. If so, the server listens on a private port.

Invariants:
- The node gets the addresses of only one HTTP application of a command. That application routes to a Socket.IO server,
  or is expected to create one.
- A process connects to the node as a worker after the node has those addresses, and before its Socket.IO server admits
  a client.
- After an unexpected error before that, the server listens at its own addresses, as it would without Starling.
"""

import contextlib
import os
import socket
import sys
import traceback
from collections.abc import Coroutine, Iterator, Sequence
from importlib import import_module
from typing import Any, NamedTuple

from . import control, first_client, listeners, records
from .control import ObstacleError
from .facts import Facts
from .listeners import Address, Reservation

TLS = "its HTTP server uses TLS"
UNIX = "its HTTP server listens on a Unix socket"
GIVEN_SOCKET = "its HTTP server gets a socket that is already open"
UNKNOWN_SERVER = "its HTTP server is not supported, or does not visibly lead to the Socket.IO server"
NEEDS_VERSION = "Starling needs python-socketio 5.10 or a later 5.x"
_LINKER = "starling_worker._linker"
_WAITING = "starling_worker._waiting"
# Stands for the Socket.IO application of a server that may get one later.
_LATER = object()


def failure_of(error: Exception) -> str:
    """The reason to serve as stock after an error. Prints the traceback of an unexpected one."""
    if isinstance(error, ObstacleError):
        return str(error)
    traceback.print_exception(error)
    return f"Starling has failed to start in it ({error!r:.300})"


class Front(NamedTuple):
    """An HTTP server. `obstacle` is the reason, if any, for which it must keep its listener."""

    name: str
    server: object
    application: object
    obstacle: str | None = None
    can_wait: bool = True


class _Taken(NamedTuple):
    front: Front
    target: Any
    """The linker's `Target`."""
    addresses: list[Address]
    reservations: Sequence[Reservation]


class _Waiting(NamedTuple):
    front: Front
    server: Any
    """A `WaitingServer`."""
    addresses: list[Address]


class Placement:
    def __init__(self) -> None:
        self._taken: _Taken | None = None
        self._waiting: _Waiting | None = None
        self._is_late = False
        self._has_siblings = False
        self._stock_reason: str | None = None
        self._shares_private_port = False

    def take(self, front: Front, addresses: list[Address]) -> socket.socket | None:
        """Returns the private socket for a server, or None if that must bind the addresses itself."""
        if (target := self._choose(front, addresses)) is not None:
            with contextlib.ExitStack() as cleanup:
                listener = cleanup.enter_context(listeners.private_address().new_socket())
                if self._move(front, target, [Reservation(listener, addresses[0])], addresses):
                    cleanup.pop_all()
                    return listener
        addresses[0].reclaim()
        return None

    def settle(self, front: Front, reservations: Sequence[Reservation]) -> bool:
        """Binds the sockets of a server. Returns whether the node has their addresses."""
        addresses = [each.address for each in reservations]
        self._shares_private_port |= listeners.is_private(reservations[0].listener)
        target = self._choose(front, addresses, reservations[0].has_other_port())
        if target is not None and self._move(front, target, reservations, addresses):
            return True
        for each in reservations:
            each.bind_requested()
        return False

    def settle_in_child(self, front: Front, reservations: Sequence[Reservation]) -> bool:
        """As `settle`, but an error also ends the parent process, whose `bind` would have failed."""
        control.note_respawning_parent()
        self._has_siblings = True
        try:
            return self.settle(front, reservations)
        except OSError as error:
            control.refuse(f"{front.name} cannot listen on port {reservations[0].address.port}: {error}")

    def wants(self, front: Front, addresses: list[Address]) -> bool:
        """Whether the node should get the addresses of a server that has already bound them."""
        return self._choose(front, addresses) is not None

    def leave(self, front: Front, reason: str) -> None:
        """Notes a server whose listener the node cannot replace."""
        self._choose(front._replace(obstacle=front.obstacle or reason), [])

    def note_unsupported(self, front: Front) -> None:
        """Refuses a server that leads to Socket.IO before it passes a health check, instead of at its first client."""
        if self._taken is None and control.needs_worker():
            self._choose(front, [])

    def link(self, rebinds: bool = True) -> Coroutine[Any, Any, None] | None:
        """Follows a successful `take` or `settle`. With an `AsyncServer`, the result must be awaited.

        After a failure the server's sockets have their own addresses. Without `rebinds`, the caller opens those.
        """
        if (taken := self._taken) is None:
            if waiting := self._waiting:
                waiting.server.start(lambda: self._link_late(waiting))
            return None
        reservations = taken.reservations if rebinds else []

        async def finish(linking: Coroutine[Any, Any, object]) -> None:
            with self._falling_back(reservations):
                await linking

        with self._falling_back(reservations):
            late_port = listeners.private_address().port if self._is_late else None
            if linking := sys.modules[_LINKER].link(taken.target, late_port):
                return finish(linking)
        return None

    def _link_late(self, waiting: _Waiting) -> Coroutine[Any, Any, None] | None:
        with self._falling_back([]):
            if (target := waiting.server.find()) is None:
                raise ObstacleError(UNKNOWN_SERVER)
            self._require_worker(waiting.front, waiting.addresses, target)
            listeners.set_private_port(waiting.server.port)
            self._is_late, self._taken, self._waiting = True, _Taken(waiting.front, target, waiting.addresses, []), None
            records.front[:] = [waiting.front.server, *target.route]
            return self.link()
        return None

    def note_mount(self) -> None:
        if waiting := self._waiting:
            waiting.server.note_mount()

    def admits_stock_client(self, eio: object) -> bool:
        """False for a server that is about to get a worker. A client of any other makes this process a stock server."""
        waiting, taken = self._waiting, self._taken
        target = taken.target if taken and self._is_late else waiting and waiting.server.find()
        if not target or target.obstacle or target.server.eio is not eio:
            # A client has reached a Socket.IO server that will not become a worker, so this process runs without
            # Starling. The exception is an additional Socket.IO server beside the one that will.
            if not target or target.obstacle or not target.further:
                self.decline((target and target.obstacle) or UNKNOWN_SERVER)
            return True
        self.note_mount()
        return False

    @contextlib.contextmanager
    def _falling_back(self, reservations: Sequence[Reservation]) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # noqa: BLE001
            self._taken, self._stock_reason = None, failure_of(error)
            records.front.clear()
            with sys.modules[_LINKER].unlinking([]):
                control.report_stock(self._stock_reason, failed=True)
            for each in reservations:
                each.bind_requested()

    def drain(self, server: object) -> Any:
        """Makes the clients leave if this is their HTTP server. Returns a future for the end of that, or None."""
        if self._taken and self._taken.front.server is server:
            return sys.modules[_LINKER].drain(self._taken.target.server)
        return None

    def has(self, server: object) -> bool:
        """Whether the node serves this HTTP server."""
        return any(each and server is each.front.server for each in (self._taken, self._waiting))

    def decline(self, reason: str) -> None:
        """Makes this process a stock server, unless the node serves it."""
        if self._taken is None:
            self._become_stock(reason)

    def _choose(self, front: Front, addresses: list[Address], is_private: bool = False) -> Any:
        """The Socket.IO application to link for this HTTP server, `_LATER`, or None."""
        if self._taken and not listeners.is_private_port_taken():
            # The application has closed its first server.
            self._taken = None
        try:
            target = self._find(front)
            if target is not None:
                self._require_worker(front, addresses, target)
            if (waiting := self._waiting) and (target or self.has(front.server) or not waiting.server.is_open()):
                waiting.server.give_back()
            return target or self._place_without_socket_io(front, addresses, is_private)
        except Exception as error:  # noqa: BLE001
            self._become_stock(failure_of(error))
            return None

    def _find(self, front: Front) -> Any:
        if not records.servers or self._stock_reason:
            return None
        try:
            linker = import_module(_LINKER)
        except (ImportError, AttributeError) as error:
            raise ObstacleError(f"{NEEDS_VERSION} ({error})") from None
        return linker.find(front.name, front.application)

    def _require_worker(self, front: Front, addresses: list[Address], target: Any) -> None:
        """Raises `ObstacleError` unless the supervisor decides that the target's Socket.IO server becomes a worker."""
        obstacle = front.obstacle or target.obstacle
        # All requests arrive at one private port, and so would pass the guards of only one of the servers.
        if self._taken and self._taken.front.server is not front.server:
            obstacle = obstacle or "several of its HTTP servers lead to Socket.IO"
        if not all(address.port for address in addresses):
            obstacle = obstacle or "its HTTP server listens on a random port"
        sys.modules[_LINKER].check_side_servers(target.others)
        server = Facts.of(front.name, [address.port for address in addresses])
        verdict = control.place(server._replace(socket_io="visible", obstacle=obstacle, further=target.further))
        if verdict.kind != "worker":
            raise ObstacleError(verdict.reason)

    def _place_without_socket_io(self, front: Front, addresses: list[Address], is_private: bool) -> object:
        """Reports to the supervisor an HTTP server that routes to no Socket.IO server.

        Returns `_LATER` if the node should take its address and wait for Socket.IO to be mounted on it, or else None.
        """
        is_main = self._is_main()
        # Look for Socket.IO servers that this HTTP server may reach by a route that Starling cannot see. That scans the
        # heap, which is slow, so do it only if the supervisor requires a worker.
        is_searched = is_main and records.servers and not self._stock_reason and control.needs_worker()
        hidden = sys.modules[_LINKER].hidden_paths(front.server) if is_searched else ()
        # If the application has already mounted Socket.IO, probably on another HTTP server, do not expect it to mount
        # Socket.IO on this one later.
        is_free = not (front.obstacle or self._stock_reason or self._waiting or (records.paths and not is_private))
        server = Facts.of(front.name, [address.port for address in addresses])._replace(
            socket_io="hidden" if hidden else "absent",
            obstacle=UNKNOWN_SERVER if hidden else self._stock_reason,
            can_wait=front.can_wait and is_free,
            is_beside_worker=not is_main,
            has_siblings=self._has_siblings,
            follows_sibling=is_private,
        )
        verdict = control.place(server)
        if verdict.kind == "wait" and not _can_watch(front):
            verdict = control.place(server._replace(can_wait=False))
        if verdict.kind == "stock":
            control.report_stock(verdict.reason)
        if verdict.kind == "test":
            address = max(addresses, key=lambda it: (it.port == server.port_variable, it.port != 0))
            for path in hidden:
                first_client.send_soon(address, path)
        return _LATER if verdict.kind == "wait" else None

    def _move(self, front: Front, target: Any, reservations: Sequence[Reservation], addresses: list[Address]) -> bool:
        if target is _LATER:
            return self._wait(front, reservations, addresses)
        if reservations[0].has_other_port() and not listeners.is_private_port_taken():
            # A sibling has started without Socket.IO.
            listeners.set_private_port(reservations[0].port())
        # The sockets of further addresses only have to exist.
        ports = [0 if self._taken else listeners.private_address().port] + [0] * len(reservations)
        if not all(map(Reservation.bind_private, reservations, ports)):
            self._become_stock("another of its processes already serves Socket.IO")
            return False
        try:
            listeners.give_to_node(addresses, is_first=self._taken is None)
        except OSError:
            raise
        except Exception as error:  # noqa: BLE001
            self._shares_private_port = True
            self._become_stock(failure_of(error))
            return False
        self._taken = self._taken or _Taken(front, target, [], reservations)
        self._taken.addresses.extend(addresses)
        records.front[:] = [self._taken.front.server, *target.route]
        return True

    def _wait(self, front: Front, reservations: Sequence[Reservation], addresses: list[Address]) -> bool:
        if not all(each.bind_private(0) for each in reservations):
            return False
        listeners.give_to_node(addresses, is_first=True)
        private = listeners.note_waiting_port(reservations[0].port())
        server = import_module(_WAITING).WaitingServer(front, addresses, private, self._end_wait)
        self._waiting = _Waiting(front, server, addresses)
        return True

    def _end_wait(self) -> None:
        self._waiting = None

    def _is_main(self) -> bool:
        """False if the node serves another HTTP server of this command, whose addresses it must keep."""
        return self._taken is None and (self._shares_private_port or not listeners.is_private_port_taken())

    def _become_stock(self, reason: str) -> None:
        taken, is_new = self._taken, self._stock_reason is None
        self._taken, self._stock_reason = None, self._stock_reason or reason
        linker = None
        # A failure of this import may be the very reason.
        with contextlib.suppress(Exception):
            linker = import_module(_LINKER) if "starling_worker" in sys.modules else None
        with linker.unlinking(taken.addresses if taken else []) if linker else contextlib.nullcontext():
            if not is_new:
                return
            if taken or self._is_main():
                control.report_stock(reason)
            else:
                if linker:
                    linker.check_side_servers([*records.servers])
                print(f"Starling: process {os.getpid()} serves as a stock server, because {reason}", file=sys.stderr)

    def forget(self) -> None:
        """A forked child serves nothing until it starts a server."""
        self._taken = self._waiting = None


def _can_watch(front: Front) -> bool:
    """Whether this HTTP server can become a worker later.

    Call it only when needed, because it imports most of `starling_worker`.
    """
    # Without a supported python-socketio, the process never gets a worker.
    with contextlib.suppress(ImportError, AttributeError):
        return bool(import_module(_LINKER).can_wait(front.name))
    return False


placement = Placement()
os.register_at_fork(after_in_child=placement.forget)
