"""One HTTP request of an emitter on an open connection.

`http.client.HTTPConnection` would send the body in a second write, which wakes the node twice.
"""

import contextlib
import http.client
import json
import socket
from typing import NamedTuple

from .._wire.fields import Json

# The limit for a response's size. It must fit a page of `presence` results, which has up to 1.6 MB.
_MAX_RESPONSE = 4 << 20


class Response(NamedTuple):
    status: int
    body: Json
    """The parsed body, or an empty dict if it is not a JSON object."""
    will_close: bool


def exchange(stream: socket.socket, path: str, headers: str, body: bytes | None) -> Response:
    """Sends a POST, or without a body a GET. `headers` are whole lines."""
    method, length = ("GET", "") if body is None else ("POST", f"Content-Length: {len(body)}\r\n")
    # Ignore a failed write and read the response, because a node refuses a large body without reading it.
    with contextlib.suppress(ConnectionError):
        stream.sendall(f"{method} {path} HTTP/1.1\r\n{headers}{length}\r\n".encode() + (body or b""))
    with http.client.HTTPResponse(stream) as response:
        response.begin()
        content = response.read(_MAX_RESPONSE)
        if response.length:
            raise http.client.IncompleteRead(content)
        try:
            reply = dict(json.loads(content))
        except (ValueError, TypeError):
            reply = {}
        return Response(response.status, reply, response.will_close or not response.isclosed())
