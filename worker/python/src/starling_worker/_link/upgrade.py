"""The HTTP request and response that open a link."""

import json
from typing import NamedTuple

from .._base.errors import ProtocolError, StarlingError
from .._base.options import Address

_MAX_RESPONSE = 64 << 10
_OLDEST_REVISION = 7
TOO_OLD = "the node is older than 0.8.0: upgrade all nodes to 0.8.0 first"


class Accepted(NamedTuple):
    """A 101 response: the node's number, and the bytes that were received after the response."""

    node: int
    rest: bytes


class Refused(StarlingError):
    """The server replied with a status other than 101."""

    def __init__(self, status: int, body: bytes) -> None:
        try:
            error = json.loads(body)
            code, message = str(error["code"]), str(error["message"])
        except (ValueError, LookupError, TypeError):
            code, message = "refused", "this is not the admin address of a Starling node"
        super().__init__(code, f"HTTP {status}: {message}")
        self.permanent = status < 500 and status != 429


def check_revision(revision: int) -> None:
    if revision < _OLDEST_REVISION:
        raise StarlingError("link_refused", TOO_OLD)


def request(address: Address, key: str | None) -> bytes:
    lines = ["GET /api/workers/link HTTP/1.1", f"Host: {address}", "Connection: Upgrade", "Upgrade: starling-worker/1"]
    if key:
        lines.append(f"Authorization: Bearer {key}")
    return "\r\n".join([*lines, "", ""]).encode()


def parse_response(received: bytes) -> Accepted | None:
    """Returns None while the response is incomplete."""
    head, complete, rest = received.partition(b"\r\n\r\n")
    if not complete:
        if len(received) > _MAX_RESPONSE:
            raise ProtocolError("the HTTP response is too long")
        return None
    status_line, *lines = head.decode("latin-1").lower().split("\r\n")
    headers = dict(line.partition(":")[::2] for line in lines)
    try:
        status, length = int(status_line.split()[1]), int(headers.get("content-length", 0))
        if status == 101:
            check_revision(int(headers.get("starling-revision", 1)))
            return Accepted(int(headers["starling-node"]), rest)
    except (ValueError, LookupError):
        raise ProtocolError("the response is not HTTP") from None
    if len(rest) < min(length, _MAX_RESPONSE):
        return None
    raise Refused(status, rest[:length])
