"""The WSGI workers of Gunicorn."""

import os
import socket
import sys
import traceback
from collections.abc import Callable
from importlib import import_module
from types import SimpleNamespace
from typing import Any

from . import peer
from .base import ThreadedServer, around

_HEADER = peer.HEADER.upper()


class Gunicorn(ThreadedServer):
    name = "Gunicorn"

    @classmethod
    def install(cls) -> type:
        @around(import_module("gunicorn.http.message").Request, "__init__")
        def parse(original: Any, request: Any, *args: object, **named: object) -> None:
            original(request, *args, **named)
            _apply_peer(request)

        @around(import_module("gunicorn.http.wsgi"), "create")
        def create(original: Any, request: Any, stream: object, client: object, *args: Any, **named: Any) -> object:
            return original(request, stream, getattr(request, "peer_addr", client), *args, **named)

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


def _apply_peer(request: Any) -> None:
    """Gunicorn has parsed the request as one from loopback, which it trusts by default."""
    headers, config = dict(request.headers), request.cfg
    if _HEADER not in headers:
        return
    dropped = {_HEADER}
    if visitor := peer.parse(headers[_HEADER]):
        request.peer_addr = request.remote_addr = visitor.address, 0
        request.scheme = visitor.scheme
        if not _is_from_proxy(request):
            dropped.update(name for name in headers if "_" in name and getattr(config, "header_map", "") == "drop")
        elif stated := [headers[name] == on for name, on in config.secure_scheme_headers.items() if name in headers]:
            request.scheme = "https" if all(stated) else "http"
    request.headers = [header for header in request.headers if header[0] not in dropped]


def _is_from_proxy(request: Any) -> bool:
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
