"""Handles an HTTP server that listens before it routes to Socket.IO, in an application that must become a worker.

A running server cannot give up its listener, so the node takes its addresses from the start, and forwards ordinary HTTP
requests to it.

Invariants:
- The waiting server leaves the port `STARLING_HTTP_PORT` free, because another HTTP server may turn out to be the one
  with Socket.IO, and would listen there. In that case the waiting server gets its own addresses back.
- The node forwards nothing until the server has replied to a test request, which makes a lazy application load.
"""

import asyncio
import contextlib
import math
import os
import sys
import threading
import time
from collections.abc import Callable, Coroutine
from typing import Any

from . import _linker
from ._base import forks
from ._http import finder, peer
from ._http.base import HttpServer
from ._launch import control, first_client, listeners, records
from ._launch.listeners import Address
from ._launch.placement import Front, failure_of

_POLL_SECONDS = 0.1
# For so long after the first mount, requests wait at the node for the worker.
_MOUNT_SECONDS = 1
# A process may have a server only to emit, so the pause between searches grows to this multiple of a search's time.
_PAUSE_PER_SEARCH = 100

Link = Callable[[], Coroutine[Any, Any, None] | None]


class WaitingServer:
    def __init__(self, front: Front, addresses: list[Address], private: Address, on_return: Callable[[], None]) -> None:
        """`on_return` runs when the node gives up the addresses."""
        self._on_return = on_return
        self._front = front
        self._addresses = addresses
        self._private = private
        self._pid = os.getpid()
        self._lock = threading.RLock()
        self._pages = control.Claim()
        self._loop = _loop_of(front)
        self._thread: threading.Thread | None = None
        self._server: HttpServer | None = None
        self._has_ended = False
        self._mounted_at: float | None = None
        self._search_at = self._test_at = 0.0
        self._searches = self._tests = 0

    @property
    def port(self) -> int:
        return self._private.port

    def is_open(self) -> bool:
        return not self._private.is_free()

    def start(self, link: Link) -> None:
        """The server's own thread calls this before it serves. `link` runs once the server leads to Socket.IO."""
        self._http_server()
        self._thread = self._thread or forks.spawn(self._run, link)

    def find(self) -> _linker.Target | None:
        server = self._http_server()
        return _linker.find(self._front.name, server.application()) if server else None

    def note_mount(self) -> None:
        """A client may follow at once, and the node would forward its handshake as a page."""
        with self._lock:
            self._search_at, self._searches = 0, 0
            if self._mounted_at is None:
                self._mounted_at = time.monotonic()
                self._pages.end()

    def give_back(self) -> None:
        """Makes this process listen at the server's addresses, unless the application has closed the server."""
        with self._lock:
            if self._end():
                self._on_return()
                for address in self._addresses:
                    control.withdraw(address.port)
                if self.is_open() and (server := self._http_server()):
                    for address in self._addresses:
                        # The server's other processes listen there too.
                        _linker.listen(server, address._replace(reuse_port=True), self._loop)

    def _end(self) -> bool:
        """Returns false if the wait had already ended."""
        with self._lock:
            had_ended, self._has_ended = self._has_ended, True
            self._pages.end()
            return not had_ended

    def _http_server(self) -> HttpServer | None:
        self._server = self._server or finder.wrap(self._front.name, self._front.server)
        return self._server

    def _run(self, link: Link) -> None:
        async def link_on_loop() -> None:
            if linking := link():
                await linking

        try:
            if not self._wait():
                return
            if self._loop:
                asyncio.run_coroutine_threadsafe(link_on_loop(), self._loop)
            else:
                link()
        except Exception as error:  # noqa: BLE001
            control.report_stock(failure_of(error))

    def _wait(self) -> bool:
        """Returns whether the server leads to Socket.IO."""
        test, rivals = first_client.send_soon(self._private, first_client.DEFAULT_PATH), control.Claim()
        # A greenlet survives `fork`.
        while os.getpid() == self._pid and not self._has_ended:
            is_tested = not test.is_alive()
            # A Python process takes the private port, and one of Node.js makes a stronger claim.
            has_rival = self._private != listeners.private_address() and listeners.is_private_port_taken()
            if has_rival or not rivals.request() or not self.is_open():
                self.give_back()
            elif is_tested and self._search():
                rivals.end()
                return self._end()
            elif is_tested:
                self._offer_pages()
            time.sleep(_POLL_SECONDS)
        rivals.end()
        return False

    def _offer_pages(self) -> None:
        with self._lock:
            is_mounting = time.monotonic() < (self._mounted_at or -math.inf) + _MOUNT_SECONDS
            if not (self._has_ended or is_mounting or self._pages.is_open):
                self._pages.request((f"{self._private.host}:{self._private.port}", peer.TOKEN))

    def _search(self) -> bool:
        """Also tests the path of a mount to which no reference leads, at intervals that double."""
        start = time.monotonic()
        if not records.servers or start < self._search_at:
            return False
        if self.find() is not None:
            return True
        self._searches += 1
        self._search_at = start + (time.monotonic() - start) * min(self._searches, _PAUSE_PER_SEARCH)
        if records.paths and start >= self._test_at:
            self._test_at, self._tests = start + 2**self._tests, self._tests + 1
            for path in [*records.paths]:
                first_client.send_soon(self._private, path)
        return False


def _loop_of(front: Front) -> asyncio.AbstractEventLoop | None:
    """Tornado can listen before its loop runs."""
    if front.name == "Tornado":
        loop: asyncio.AbstractEventLoop = sys.modules["tornado.ioloop"].IOLoop.current().asyncio_loop
        return loop
    with contextlib.suppress(RuntimeError):
        return asyncio.get_running_loop()
    return None
