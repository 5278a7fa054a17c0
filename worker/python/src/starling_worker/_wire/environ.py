"""Builds the WSGI environ of a connection from its handshake request."""

import io
import sys
from typing import Any
from urllib.parse import parse_qs, unquote

from .fields import Json

RESUMED = "starling.resumed"
RECOVERED = "starling.recovered"
TRIAL = "starling.trial"
SCOPE = "asgi.scope"
AIOHTTP = "aiohttp.request"
# The header with the random id by which the worker recognizes a handshake that it has replayed to the HTTP server.
TICKET_HEADER = "starling-ticket"
TICKET = "HTTP_STARLING_TICKET"

# The address entries of an environ. Engine.IO's asyncio drivers fill them with constants instead of real values.
_ADDRESSES = ("REMOTE_ADDR", "SERVER_NAME", "SERVER_PORT", "wsgi.url_scheme")
# The entries that are dropped from an environ, because they would keep an ended request's buffers in memory.
_STREAMS = ("asgi.receive", "asgi.send", "wsgi.input", "wsgi.early_hints", "eventlet.input")


def opens_websocket(request: Json) -> bool:
    """Whether the handshake was a WebSocket request.

    It reads the URL, because after a move to another worker the request's `transport` is the current one.
    """
    return parse_qs(str(request["url"]).partition("?")[2]).get("transport", [""])[0] == "websocket"


def merge_arrived(built: dict[str, Any], arrived: dict[str, Any], has_peer: bool) -> dict[str, Any]:
    """Merges the environ `built` by the worker with the one that `arrived` through the HTTP server.

    The `HTTP_` entries come only from `arrived`, so a header that middleware has removed stays removed.
    """
    dropped = {TICKET, *_STREAMS, *(() if has_peer else _ADDRESSES)}
    environ = {key: value for key, value in built.items() if not key.startswith("HTTP_")}
    environ.update((key, value) for key, value in arrived.items() if key not in dropped)
    if scope := environ.get(SCOPE):
        environ[SCOPE] = {**scope, "headers": [each for each in scope["headers"] if each[0] != TICKET_HEADER.encode()]}
    return environ


def build_environ(request: Json, async_mode: str) -> dict[str, Any]:
    path, _, query = request["url"].partition("?")
    scheme = "https" if request["secure"] else "http"
    headers: dict[str, str] = {}
    for name, value in request["headers"]:
        # As in WSGI servers, a name with an underscore is dropped: it could forge a header that a proxy sets.
        if "_" in name:
            continue
        key = name.upper().replace("-", "_")
        key = key if key in ("CONTENT_TYPE", "CONTENT_LENGTH") else f"HTTP_{key}"
        separator = "; " if key == "HTTP_COOKIE" else ","
        headers[key] = headers[key] + separator + value if key in headers else value
    authority = headers.get("HTTP_HOST", "localhost")
    host, _, port = authority.rpartition(":")
    if not port.isdigit():
        host, port = authority, "443" if request["secure"] else "80"
    environ: dict[str, Any] = {
        **headers,
        "REQUEST_METHOD": request["method"],
        "SCRIPT_NAME": "",
        "PATH_INFO": unquote(path, "latin-1"),
        "QUERY_STRING": query,
        "RAW_URI": request["url"],
        "REMOTE_ADDR": request["address"],
        "REMOTE_PORT": "0",
        "SERVER_NAME": host,
        "SERVER_PORT": port,
        "SERVER_PROTOCOL": "HTTP/1.1",
        "SERVER_SOFTWARE": "starling",
        RESUMED: False,
        RECOVERED: False,
        "wsgi.version": (1, 0),
        "wsgi.url_scheme": scheme,
        "wsgi.input": io.BytesIO(),
        "wsgi.errors": sys.stderr,
        "wsgi.multithread": True,
        "wsgi.multiprocess": True,
        "wsgi.run_once": False,
    }
    if async_mode == "asgi":
        websocket = opens_websocket(request)
        environ[SCOPE] = {
            "type": "websocket" if websocket else "http",
            "asgi": {"version": "3.0"},
            "http_version": "1.1",
            "method": request["method"],
            "scheme": scheme.replace("http", "ws") if websocket else scheme,
            "root_path": "",
            "path": unquote(path),
            "query_string": query.encode(),
            "headers": [(name.lower().encode(), value.encode("latin-1")) for name, value in request["headers"]],
            "client": (request["address"], 0),
        }
    return environ
