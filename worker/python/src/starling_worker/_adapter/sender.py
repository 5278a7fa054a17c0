"""Sends an emitter's frames and queries to the nodes over HTTP. Frames are retried on any node until one confirms them.

The nodes recognize a repeated batch by its number. Nothing is buffered and no thread runs, so a process can fork or end
at any time.
"""

import contextlib
import functools
import http.client
import itertools
import os
import secrets
import socket
import struct
import threading
import time
from collections import deque
from collections.abc import Iterable, Sequence
from ssl import SSLContext

from .._base.errors import StarlingError
from .._base.notices import Notices
from .._base.options import Address
from .._link import tls as _tls
from .._link.dialer import Dialer
from .._wire.fields import Json
from .._wire.presence import Query
from .exchange import exchange

TIMEOUT_SECONDS = 30
_CONNECT_SECONDS = 2
# The timeout for a node's response. It exceeds the sum of the node's own waits for a silent peer and for the node that
# owns a room.
_RESPONSE_SECONDS = 8
# The shorter timeout for the first attempt if there is another address, because the node's machine may have failed.
_FIRST_RESPONSE_SECONDS = 3
# A query is retried at the next address after `_QUERY_SECONDS`. The queried node waits `_PEER_MS` for silent peers.
_QUERY_SECONDS = 0.9
_PEER_MS = 600
_LAST_QUERY_SECONDS = 2


class _Refusal(StarlingError):
    """A failure that another attempt at the same address would repeat."""


def _is_idle_close(outcome: object) -> bool:
    """Whether a request on a reused connection may have failed only because the node had closed the idle connection."""
    return isinstance(outcome, OSError) and not isinstance(outcome, TimeoutError)


def _failure(status: int, reply: Json) -> StarlingError:
    reason = (status != 404 and reply.get("message")) or "this is not the admin address of a Starling node"
    kind = _Refusal if status < 500 and status != 429 else StarlingError
    return kind(reply.get("code", "refused"), f"HTTP {status}: {reason}")


@functools.lru_cache
def _host_header(address: Address) -> str:
    host = address.host.encode("idna").decode()
    return f"Host: {Address(host, address.port)}\r\n"


class _Channel:
    """A connection that one thread uses at a time, and the address that it was last opened to."""

    def __init__(self, dialer: Dialer) -> None:
        self.dialer = dialer
        self.address: Address | None = None
        self.connection: socket.socket | None = None

    def disconnect(self) -> None:
        if self.connection:
            self.connection.close()
        self.connection = None

    def reset(self) -> None:
        """Closes the connection with a TCP reset, which discards undelivered bytes.

        Otherwise a node that becomes reachable again could apply them, not knowing yet that the batch was retried
        elsewhere.
        """
        if self.connection:
            with contextlib.suppress(OSError):
                self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.disconnect()


class _Process:
    """The emitter's state for one process. A forked child gets its own, so that it shares no id or connection."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.id = secrets.randbits(64)
        self.numbers = itertools.count(1)
        self.batches = _Channel(Dialer(_CONNECT_SECONDS))
        # The idle connections for queries. A query can take a second, so it shares none with batches or other queries.
        self.idle: deque[_Channel] = deque()

    def take_idle(self) -> _Channel:
        try:
            return self.idle.pop()
        except IndexError:
            return _Channel(Dialer(_QUERY_SECONDS / 2))


class Sender:
    def __init__(
        self,
        seeds: Sequence[Address],
        key: str | None,
        tls: SSLContext | None,
        timeout: float,
        others: Iterable[Address] = (),
    ) -> None:
        self._seeds = seeds
        self._tls = tls
        self._key = key
        self._authorization = f"Authorization: Bearer {key}\r\n" if key else ""
        self._timeout = timeout
        # The nodes' addresses. Batches go to the first one, and a failure rotates the list.
        self._addresses = deque(dict.fromkeys([*seeds, *others]))
        self._processes: dict[int, _Process] = {}
        self._notices = Notices()

    def send(self, frames: bytes) -> None:
        """Sends a batch of frames, with retries. Returns when all nodes that are not lagging have received it."""
        process = self._process()
        deadline = time.monotonic() + self._timeout
        with process.lock:
            path = f"/api/workers/emit?emitter={process.id}&batch={next(process.numbers)}"
            causes: dict[Address, str] = {}
            refusal: StarlingError | None = None
            for attempt in itertools.count():
                address, was_open = self._addresses[0], process.batches.connection is not None
                can_move_on = attempt == 0 and len(self._addresses) > 1 and self._timeout > _RESPONSE_SECONDS
                seconds = _FIRST_RESPONSE_SECONDS if can_move_on else _RESPONSE_SECONDS
                target = path + ("&retry=true" if attempt else "")
                cause = self._attempt(process.batches, address, target, frames, seconds)
                if cause is None:
                    return
                causes[address] = f"{address}: {cause}"
                if was_open and _is_idle_close(cause):
                    continue
                # Only a refusal at a configured address is final. An address learned from the cluster may lead to a
                # different server from this host.
                if isinstance(cause, _Refusal) and address in self._seeds:
                    refusal = StarlingError(cause.code, cause.message)
                if refusal and causes.keys() >= set(self._seeds):
                    raise refusal
                self._addresses.rotate(-1)
                if time.monotonic() >= deadline:
                    raise StarlingError("unreachable", f"no node confirmed the operation: {'; '.join(causes.values())}")
                time.sleep(min(0.05 * (attempt // len(self._addresses)), 1))

    def query(self, query: Query) -> Json:
        """Tries each node's address once, and returns the first successful reply."""
        process, path = self._process(), query.path(_PEER_MS)
        channel, failures = process.take_idle(), dict[Address, Exception]()
        addresses = sorted(self._addresses, key=lambda each: each != channel.address)
        try:
            for address in addresses:
                seconds = _LAST_QUERY_SECONDS if address == addresses[-1] else _QUERY_SECONDS
                was_open = channel.connection is not None
                outcome = self._request(channel, address, path, None, seconds)
                if was_open and _is_idle_close(outcome):
                    outcome = self._request(channel, address, path, None, seconds)
                if isinstance(outcome, Exception):
                    failures[address] = outcome
                    continue
                status, reply = outcome
                if status == 200 and "complete" in reply:
                    return reply
                channel.disconnect()
                failures[address] = _failure(status, reply)
        finally:
            process.idle.append(channel)
        for address, failure in failures.items():
            if isinstance(failure, StarlingError) and address in self._seeds:
                raise StarlingError(failure.code, failure.message)
        causes = "; ".join(f"{address}: {failure}" for address, failure in failures.items())
        raise StarlingError("unreachable", f"no node replied: {causes}")

    def close(self) -> None:
        process = self._process()
        with process.lock:
            process.batches.disconnect()
        while process.idle:
            process.take_idle().disconnect()

    def _process(self) -> _Process:
        return self._processes.get(os.getpid()) or self._processes.setdefault(os.getpid(), _Process())

    def _attempt(
        self, channel: _Channel, address: Address, path: str, frames: bytes, seconds: float
    ) -> Exception | None:
        """Posts the frames to one address.

        Returns None on success, or the error if another address may succeed. Raises any other error.
        """
        outcome = self._request(channel, address, path, frames, seconds)
        if isinstance(outcome, Exception):
            return outcome
        status, reply = outcome
        if status == 200 and "problems" in reply:
            if "nodes" in reply:
                others = map(self._seeds[0].of_peer, reply["nodes"])
                self._addresses = deque(dict.fromkeys([address, *self._seeds, *others]))
            for problem in reply["problems"]:
                self._notices.count(f"An emit was incomplete: {problem}")
            return None
        channel.disconnect()
        failure = _failure(status, reply)
        if status == 413:
            raise StarlingError(failure.code, failure.message)
        return failure

    def _request(
        self, channel: _Channel, address: Address, path: str, body: bytes | None, seconds: float
    ) -> tuple[int, Json] | Exception:
        """Sends a POST, or without a body a GET. Returns the status and the reply, or the connection's failure."""
        try:
            return self._exchange(channel, address, path, body, seconds)
        except BaseException as error:
            channel.reset()
            if isinstance(error, OSError) and (failure := _tls.explain(error)):
                return _Refusal(failure.code, failure.message)
            if isinstance(error, (OSError, http.client.HTTPException)):
                return error
            raise

    def _secure(self, tcp: socket.socket, address: Address, seconds: float) -> socket.socket:
        tls = _tls.context_at(address, self._tls)
        if tls is None:
            return tcp
        tcp.settimeout(seconds)
        stream = tls.wrap_socket(tcp, server_hostname=_tls.server_name(address, self._seeds))
        try:
            _tls.verify(address, self._key, stream)
        except OSError:
            stream.close()
            raise
        return stream

    def _exchange(
        self, channel: _Channel, address: Address, path: str, body: bytes | None, seconds: float
    ) -> tuple[int, Json]:
        if channel.connection is None:
            channel.address = address
            channel.connection = channel.dialer.connect(address, lambda tcp: self._secure(tcp, address, seconds))
        channel.connection.settimeout(seconds)
        response = exchange(channel.connection, path, _host_header(address) + self._authorization, body)
        if response.will_close:
            channel.disconnect()
        return response.status, response.body
