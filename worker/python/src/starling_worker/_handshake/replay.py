"""Sends a client's handshake to the application's HTTP server, and reads the response."""

import asyncio
import base64
import contextlib
import http.client
import io
import re
import secrets
import socket
import time
import zlib
from contextvars import Context
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any, cast

from .._http import ports
from .._http.base import HttpServer
from .._http.peer import Peer
from .._wire.environ import TICKET_HEADER, opens_websocket
from .._wire.fields import Json

Headers = list[tuple[str, str]]

# The prefix of a replayed handshake's random id (its ticket) if the node has already checked the origin.
ORIGIN_CHECKED = "node"

_TIMEOUT_SECONDS = 30
_POLL_SECONDS = 0.01
_MAX_BYTES = 64 << 10
# The headers that are dropped, because a replayed handshake has no body.
_BODY_HEADERS = {"content-length", "transfer-encoding", "expect"}
# The headers that HTTP servers trust if they come from a local proxy.
_TRUSTED_HEADERS = {"script_name", "path_info", "remote_user"}
_PROXY_PREFIXES = ("x-forwarded-", "x-real-ip")
_HOP_HEADERS = {"connection", "keep-alive", "upgrade", "content-length", "transfer-encoding", "content-encoding"}
_FIELD = re.compile(r"([\w-]+): *([^\r\n]*)", re.ASCII)
_OK_BODIES = (b"OK", b"2\r\nOK\r\n0\r\n\r\n")


@dataclass(frozen=True)
class Response:
    status: int
    headers: Headers
    body: str = ""

    @classmethod
    def text(cls, status: int, body: str) -> "Response":
        return cls(status, [("Content-Type", "text/plain")], body)


class Replay:
    """One handshake request that is replayed to an HTTP server of this process, or to a local port.

    If `upgrades` is false, a WebSocket handshake is sent as plain HTTP.
    """

    def __init__(self, request: Json, url: str, sid: str, to: HttpServer | int, upgrades: bool) -> None:
        self.request = request
        self.sid = sid
        self.ticket = ("" if request.get("cors") else ORIGIN_CHECKED) + secrets.token_hex(16)
        self.arrival: tuple[dict[str, Any], Context] | None = None
        """The environ and the context variables with which the request has passed all of Engine.IO's checks."""
        self.has_passed_middleware = True
        self.is_decided = False
        self.can_reach_sibling = isinstance(to, int)
        self.response: Response | None = None
        self.error: Exception | None = None
        self._url = url
        self._to = to
        self._upgrades = upgrades
        self._peer = Peer.of_handshake(request)
        self._received = b""
        self._has_ended = False

    @property
    def is_unchanged(self) -> bool:
        """Whether the HTTP server gets the client's own headers and address, as it would without Starling."""
        return self._peer.local is not None and not isinstance(self._to, int)

    def run(self) -> None:
        deadline = time.monotonic() + _TIMEOUT_SECONDS
        try:
            with self._open() as stream:
                stream.settimeout(_TIMEOUT_SECONDS)
                if isinstance(self._to, int):
                    stream.connect((ports.HOST, self._to))
                stream.sendall(self._encode())
                while wait := self._next_wait(deadline):
                    stream.settimeout(wait)
                    with contextlib.suppress(TimeoutError):
                        self._receive(stream.recv(_MAX_BYTES))
        except (OSError, RuntimeError, http.client.HTTPException) as error:
            self.error = error

    async def run_async(self) -> None:
        deadline, loop = time.monotonic() + _TIMEOUT_SECONDS, asyncio.get_running_loop()
        try:
            with self._open() as stream:
                stream.setblocking(False)
                async with asyncio.timeout(_TIMEOUT_SECONDS):
                    if isinstance(self._to, int):
                        await loop.sock_connect(stream, (ports.HOST, self._to))
                    await loop.sock_sendall(stream, self._encode())
                    while not self.response:
                        self._receive(await loop.sock_recv(stream, _MAX_BYTES))
                while wait := self._next_wait(deadline):
                    with contextlib.suppress(TimeoutError):
                        async with asyncio.timeout(wait):
                            self._receive(await loop.sock_recv(stream, _MAX_BYTES))
        except (OSError, RuntimeError, http.client.HTTPException) as error:
            self.error = error

    def _open(self) -> socket.socket:
        """Opens the socket for the request.

        A server of this process gets one end of a socket pair, because its port may be shared with other processes.
        """
        if isinstance(self._to, int):
            return socket.socket()
        ours, theirs = socket.socketpair()
        self._to.accept(theirs, self._peer.address)
        return ours

    def _encode(self) -> bytes:
        headers: Headers = [(name.lower(), value) for name, value in self.request["headers"] if _is_passed(name)]
        if not self.is_unchanged:
            headers = [header for header in headers if not _is_proxy_header(header[0])]
        given = dict(headers)
        replaced = {TICKET_HEADER: self.ticket}
        if not self.request.get("lacks_host"):
            replaced["host"] = given.get("host", "localhost")
        if "cookie" in given:
            replaced["cookie"] = "; ".join(value for name, value in headers if name == "cookie")
        if not isinstance(self._to, int):
            replaced.update([self._peer.header()])
        if opens_websocket(self.request):
            # Without `Connection: Upgrade` a server sees plain HTTP, and Engine.IO still checks the real transport.
            replaced |= {"upgrade": "websocket", "sec-websocket-version": "13"}
            replaced["connection"] = given.get("connection", "Upgrade") if self._upgrades else "close"
            if "sec-websocket-key" not in given:
                replaced["sec-websocket-key"] = base64.b64encode(secrets.token_bytes(16)).decode()
        # Keep repeated `Host` headers, so that a server that refuses them still does.
        repeated_hosts = [header for header in headers if header[0] == "host"][1:]
        headers = [*replaced.items(), *repeated_hosts, *(header for header in headers if header[0] not in replaced)]
        lines = "".join(f"{name}: {value}\r\n" for name, value in headers)
        return f"{self.request['method']} {self._url} HTTP/1.1\r\n".encode() + lines.encode("latin-1") + b"\r\n"

    def _next_wait(self, deadline: float) -> float:
        """How many seconds to wait for more of the response, or 0 if it is final.

        A 101 is not final until Engine.IO has decided, because Tornado and gevent-websocket send it before they call
        the application.
        """
        if self.response and (self.response.status != 101 or self.is_decided or self._has_ended):
            return 0
        if (left := deadline - time.monotonic()) <= 0:
            raise TimeoutError
        return _POLL_SECONDS if self.response else left

    def _receive(self, data: bytes) -> None:
        self._received += data
        while self._received[9:12] in (b"100", b"102", b"103") and b"\r\n\r\n" in self._received:
            self._received = self._received.partition(b"\r\n\r\n")[2]
        head, has_head, rest = self._received.partition(b"\r\n\r\n")
        is_last = not data or len(self._received) >= _MAX_BYTES
        self._has_ended = is_last or bool(rest)
        if has_head:
            self.response = _parse_acceptance(head, rest) or _parse(self._received, is_last)
        elif is_last:
            raise http.client.RemoteDisconnected("no complete response")


def _is_passed(name: str) -> bool:
    """Whether a client's header is passed to the HTTP server.

    This package's own headers are dropped, also if spelled with underscores, because both spellings have the same name
    in an environ.
    """
    name = name.lower()
    return name not in _BODY_HEADERS and not name.replace("_", "-").startswith(("starling-peer", TICKET_HEADER))


def _is_proxy_header(name: str) -> bool:
    return name in _TRUSTED_HEADERS or ("_" in name and name.replace("_", "-").startswith(_PROXY_PREFIXES))


def _parse_acceptance(head: bytes, body: bytes) -> Response | None:
    """Parses Engine.IO's usual 200 response, far faster than `http.client` does.

    Returns None for any other response.
    """
    status, *lines = head.decode("latin-1").split("\r\n")
    fields = [field for line in lines if (field := _FIELD.fullmatch(line))]
    if not status.startswith("HTTP/1.1 200 ") or len(fields) < len(lines) or body not in _OK_BODIES:
        return None
    return Response(200, [(field[1], field[2]) for field in fields if field[1].lower() not in _HOP_HEADERS], "OK")


def _parse(received: bytes, is_last: bool) -> Response | None:
    """Parses an HTTP response. Returns None while more of its body may follow."""
    response = http.client.HTTPResponse(cast(Any, SimpleNamespace(makefile=lambda _: io.BytesIO(received))))
    response.begin()
    is_complete = response.length is not None or response.chunked
    try:
        body = response.read()
    except http.client.IncompleteRead as error:
        body, is_complete = error.partial, False
    if not (is_complete or is_last):
        return None
    if response.getheader("content-encoding", "identity") != "identity":
        try:
            body = zlib.decompressobj(zlib.MAX_WBITS | 32).decompress(body, _MAX_BYTES)
        except zlib.error:
            body = b""
    headers = [header for header in response.getheaders() if header[0].lower() not in _HOP_HEADERS]
    return Response(response.status, headers, body.decode(errors="replace"))
