"""Posts an emitter's frames to a node, and again to any node until one confirms them.

The nodes recognize a repeat by its number. Nothing is buffered and no thread runs, so a process can fork or end at any
time.
"""

import contextlib
import http.client
import itertools
import json
import os
import secrets
import threading
import time
from collections import deque
from collections.abc import Iterable, Sequence
from ssl import SSLContext

from . import _tls
from ._dialer import Dialer
from ._errors import StarlingError
from ._notices import Notices
from ._options import Address
from ._wire import Json

TIMEOUT_SECONDS = 30
_CONNECT_SECONDS = 2
# Longer than a node waits for a silent peer and for a room's owner together.
_RESPONSE_SECONDS = 8
_MAX_RESPONSE = 1 << 20


class _Refusal(StarlingError):
    """A failure that another attempt at the same address would repeat."""


class _Process:
    """What a forked child must not share with its parent."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.id = secrets.randbits(64)
        self.numbers = itertools.count(1)
        self.connection: http.client.HTTPConnection | None = None

    def disconnect(self) -> None:
        if self.connection:
            self.connection.close()
        self.connection = None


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
        self._dialer = Dialer(_CONNECT_SECONDS)
        self._tls = tls
        self._headers = {"Authorization": f"Bearer {key}"} if key else {}
        self._timeout = timeout
        # The first one is in use.
        self._addresses = deque(dict.fromkeys([*seeds, *others]))
        self._processes: dict[int, _Process] = {}
        self._notices = Notices()

    def send(self, frames: bytes) -> None:
        """Returns when the frames have reached all nodes."""
        process = self._process()
        deadline = time.monotonic() + self._timeout
        with process.lock:
            path = f"/api/workers/emit?emitter={process.id}&batch={next(process.numbers)}"
            causes: dict[Address, str] = {}
            refusal: StarlingError | None = None
            for attempt in itertools.count():
                address, was_open = self._addresses[0], process.connection is not None
                cause = self._attempt(process, address, path + ("&retry=true" if attempt else ""), frames)
                if cause is None:
                    return
                causes[address] = f"{address}: {cause}"
                # A node closes a connection that has been idle.
                if was_open and isinstance(cause, OSError) and not isinstance(cause, TimeoutError):
                    continue
                # An address that a node has listed may lead somewhere else from here.
                if isinstance(cause, _Refusal) and address in self._seeds:
                    refusal = StarlingError(cause.code, cause.message)
                if refusal and causes.keys() >= set(self._seeds):
                    raise refusal
                self._addresses.rotate(-1)
                if time.monotonic() >= deadline:
                    raise StarlingError("unreachable", f"no node confirmed the operation: {'; '.join(causes.values())}")
                time.sleep(min(0.05 * (attempt // len(self._addresses)), 1))

    def close(self) -> None:
        process = self._process()
        with process.lock:
            process.disconnect()

    def _process(self) -> _Process:
        return self._processes.get(os.getpid()) or self._processes.setdefault(os.getpid(), _Process())

    def _attempt(self, process: _Process, address: Address, path: str, frames: bytes) -> Exception | None:
        """Returns an error after which another address can succeed, and raises any other."""
        try:
            status, reply = self._post(process, address, path, frames)
        except BaseException as error:
            process.disconnect()
            if isinstance(error, OSError) and (failure := _tls.explain(error)):
                return _Refusal(failure.code, failure.message)
            if isinstance(error, (OSError, http.client.HTTPException)):
                return error
            raise
        if status == 200 and "problems" in reply:
            if "nodes" in reply:
                others = map(self._seeds[0].of_peer, reply["nodes"])
                self._addresses = deque(dict.fromkeys([address, *self._seeds, *others]))
            for problem in reply["problems"]:
                self._notices.count(f"An emit was incomplete: {problem}")
            return None
        process.disconnect()
        reason = (
            status != 404 and reply.get("message")
        ) or "this is not the admin address of a node that serves emitters"
        code, message = reply.get("code", "refused"), f"HTTP {status}: {reason}"
        if status == 413:
            raise StarlingError(code, message)
        return (_Refusal if status < 500 and status != 429 else StarlingError)(code, message)

    def _post(self, process: _Process, address: Address, path: str, frames: bytes) -> tuple[int, Json]:
        if process.connection is None or process.connection.sock is None:
            process.connection = http.client.HTTPConnection(address.host, address.port)
            process.connection.sock = self._dialer.connect(address)
            process.connection.sock.settimeout(_RESPONSE_SECONDS)
            if self._tls:
                name = _tls.server_name(address, self._seeds)
                process.connection.sock = self._tls.wrap_socket(process.connection.sock, server_hostname=name)
        # A node that refuses a large body replies without reading it.
        with contextlib.suppress(ConnectionError):
            process.connection.request("POST", path, frames, self._headers)
        response = process.connection.getresponse()
        body = response.read(_MAX_RESPONSE)
        if response.length:
            raise http.client.IncompleteRead(body)
        try:
            return response.status, dict(json.loads(body))
        except (ValueError, TypeError):
            return response.status, {}
