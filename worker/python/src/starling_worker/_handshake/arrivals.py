"""Intercepts, inside Engine.IO, the handshakes that the worker replays through the application's HTTP server.

By then they have passed the application's middleware and Engine.IO's own checks.

Invariant: a client that connects to the application's port directly gets no session from a worker, because it would
miss every broadcast.
"""

import inspect
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import copy_context
from typing import Any

from .._launch.placement import placement
from .._wire.environ import TICKET, opens_websocket
from .findings import has_middleware
from .replay import ORIGIN_CHECKED, Headers, Replay

# A worker replays each client's handshake as a request to the application's port, which several processes may share. If
# another process receives that request, it responds with this header, set to the request's random id.
SIBLING_HEADER = "starling-arrived"
_DIRECT_CLIENT = "This server runs behind Starling. Connect to a Starling node."


class Arrivals:
    def __init__(self, eio: Any, awaits_address: Callable[[], bool]) -> None:
        self._awaits_address = awaits_address
        self._stock_connect = eio._handle_connect
        self._eio = eio
        self._stock_origins = eio._cors_allowed_origins
        self._stock_headers = eio._cors_headers
        self._expected: dict[str, Replay] = {}

    def __len__(self) -> int:
        return len(self._expected)

    @contextmanager
    def expecting(self, replay: Replay) -> Iterator[None]:
        self._expected[replay.ticket] = replay
        try:
            yield
        finally:
            del self._expected[replay.ticket]

    def handle_connect(self, environ: dict[str, Any], *args: object, **named: object) -> object:
        """Replaces `eio._handle_connect`."""
        ticket = environ.get(TICKET, "")
        if replay := self._expected.get(ticket):
            replay.has_passed_middleware = not replay.request.get("compare") or has_middleware()
            replay.arrival = dict(environ), copy_context()
            return self._ok([] if "HTTP_UPGRADE" in environ else self.cookie(replay.sid))
        if self._awaits_address() and placement.admits_stock_client(self._eio):
            return self._stock_connect(environ, *args, **named)
        if ticket.isascii() and ticket.isalnum():
            return self._ok([(SIBLING_HEADER, ticket)])
        return self._eio._unauthorized(_DIRECT_CLIENT)

    def _ok(self, headers: Headers) -> object:
        response = self._eio._ok()
        return response | {"headers": response["headers"] + headers}

    async def handle_connect_async(self, environ: dict[str, Any], *args: object, **named: object) -> object:
        response = self.handle_connect(environ, *args, **named)
        return await response if inspect.isawaitable(response) else response

    def cors_allowed_origins(self, environ: dict[str, Any]) -> Any:
        """Replaces `eio._cors_allowed_origins`, to skip the default origin check if a node has already made it.

        A prefix of the handshake's random id (its ticket) shows whether the node has checked the origin. Unlike local
        state, the prefix also reaches another process on the same port.
        """
        ticket = environ.get(TICKET, "")
        if ticket.startswith(ORIGIN_CHECKED):
            return self.origins(environ, node_has_checked=True)
        replay = self._expected.get(ticket)
        if replay and replay.is_unchanged:
            return self._stock_origins(environ)
        return self.origins(environ, node_has_checked=False)

    def cors_headers(self, environ: dict[str, Any]) -> Any:
        """Replaces `eio._cors_headers`, to record that Engine.IO has accepted or refused a replayed handshake.

        Engine.IO calls this before each response. The response itself is not a reliable sign, because Tornado drops a
        refusal that follows a WebSocket upgrade.
        """
        if replay := self._expected.get(environ.get(TICKET, "")):
            replay.is_decided = True
            if replay.arrival and replay.request.get("own_options") and opens_websocket(replay.request):
                return []
        return self._stock_headers(environ)

    def origins(self, environ: dict[str, Any], node_has_checked: bool) -> Any:
        """The allowed origins, or None for all.

        By default the request's host is allowed with both schemes, because behind a proxy that ends TLS a page's scheme
        can differ from the request's.
        """
        allowed = self._stock_origins(environ)
        if self._eio.cors_allowed_origins is not None or allowed is None:
            return allowed
        own = [f"{scheme}://{environ.get('HTTP_HOST')}" for scheme in ("http", "https")]
        return None if node_has_checked else [*allowed, *own]

    def cookie(self, sid: str) -> Headers:
        """The `Set-Cookie` header for Engine.IO's `cookie` option.

        It contains the application's id for the connection, `sid`. A client cannot open a session with that id.
        """
        if not (option := self._eio.cookie):
            return []
        attributes = option if isinstance(option, dict) else {"name": option, "path": "/", "SameSite": "Lax"}
        return [("Set-Cookie", self._eio._generate_sid_cookie(sid, attributes))]
