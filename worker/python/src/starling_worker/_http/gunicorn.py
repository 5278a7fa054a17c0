"""The WSGI workers of Gunicorn."""

import os
import re
import socket
import sys
import traceback
from collections.abc import Callable
from importlib import import_module
from types import SimpleNamespace
from typing import Any

from .._launch.wrapping import around
from . import peer
from .base import ThreadedServer

_PEER_LINE = re.compile(rb"\r\n%b: *([^\r\n]*)" % peer.HEADER.encode(), re.IGNORECASE)
_END_OF_HEAD = re.compile(rb"\n\r?\n")
# A node forwards no longer head.
_MAX_HEAD_BYTES = 512 << 10


class Gunicorn(ThreadedServer):
    name = "Gunicorn"

    @classmethod
    def install(cls) -> type:
        @around(import_module("gunicorn.http.message").Request, "__init__")
        def parse(
            original: Any, request: Any, cfg: Any, unreader: Any, peer_addr: Any, *args: Any, **named: Any
        ) -> None:
            # The parser decides by the peer which headers it trusts.
            visitor = request.starling_peer = _take_peer(unreader)
            original(request, cfg, unreader, visitor.remote if visitor else peer_addr, *args, **named)
            if visitor and not _has_scheme_of_proxy(request):
                request.scheme = visitor.scheme

        @around(import_module("gunicorn.http.wsgi"), "create")
        def create(original: Any, request: Any, stream: Any, client: Any, server: Any, *args: Any, **named: Any) -> Any:
            if visitor := getattr(request, "starling_peer", None):
                client, server = visitor.remote, visitor.local or server
            return original(request, stream, client, server, *args, **named)

        # A process's worker object is older than its call of `use_starling`, so there is no creation to report.
        worker_class: type = import_module("gunicorn.workers.base").Worker
        return worker_class

    def application(self) -> object:
        return getattr(self._server, "wsgi", None)

    def listeners(self) -> list[Any]:
        if not (self._is_own() and self._server.booted and self._server.alive):
            return []
        self._address = self._server.sockets[0].getsockname()
        return list(self._server.sockets)

    def is_starting(self) -> bool:
        return self._is_own() and not self._server.booted

    def keep_alive_seconds(self) -> float:
        return float(self._server.cfg.keepalive)

    def _is_own(self) -> bool:
        """A process also has copies of its older siblings' objects. An ASGI worker handles no request itself."""
        return self._server.pid == os.getpid() and hasattr(self._server, "handle_request")

    def _serve(self, stream: socket.socket, peer: tuple[str, int]) -> None:
        """The method of the simplest worker serves for every kind, and needs neither TLS nor a free pool thread."""
        worker, request = self._server, None
        listener = SimpleNamespace(getsockname=lambda: self._address)
        try:
            request = next(import_module("gunicorn.http").RequestParser(worker.cfg, stream, peer))
            import_module("gunicorn.workers.sync").SyncWorker.handle_request(worker, listener, request, stream, peer)
        except (StopIteration, BrokenPipeError):
            return
        except Exception as error:  # noqa: BLE001
            worker.handle_error(request, stream, peer, error)


def _take_peer(unreader: Any) -> peer.Peer | None:
    """Removes the header from the next request, which Gunicorn has not parsed yet."""
    data, end = bytearray(), None
    while not end and len(data) < _MAX_HEAD_BYTES and (chunk := unreader.read()):
        searched = max(0, len(data) - 2)
        data += chunk
        end = _END_OF_HEAD.search(data, searched)
    visitor = None
    if end and (line := _PEER_LINE.search(data, 0, end.start())):
        visitor = peer.parse(line[1].decode("latin-1"))
        del data[line.start() : line.end()]
    unreader.unread(bytes(data))
    return visitor


def _has_scheme_of_proxy(request: Any) -> bool:
    if not any(name in request.cfg.secure_scheme_headers for name, _ in request.headers):
        return False
    if hasattr(request, "_peer_is_trusted_proxy"):
        return bool(request._peer_is_trusted_proxy())
    return bool({"*", request.peer_addr[0]} & set(request.cfg.forwarded_allow_ips))


def on_preload(in_parent: Callable[[], None], in_child: Callable[[], None]) -> None:
    """If this process becomes Gunicorn's parent, calls one function here, and the other in each child that serves."""
    if "gunicorn.arbiter" not in sys.modules:
        return
    callers = {(frame.f_globals.get("__name__"), frame.f_code.co_name) for frame, _ in traceback.walk_stack(None)}
    if ("gunicorn.arbiter", "setup") in callers:
        in_parent()

    @around(sys.modules["gunicorn.arbiter"].Arbiter, "start")
    def start(original: Any, arbiter: object) -> None:
        in_parent()

        @around(import_module("gunicorn.workers.base").Worker, "load_wsgi")
        def load(original: Any, worker: object) -> None:
            original(worker)
            in_child()

        original(arbiter)
