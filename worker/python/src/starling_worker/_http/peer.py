"""The header `Starling-Peer: TOKEN ADDRESS SCHEME`, which names the visitor of a page request or of a handshake.

Invariant: the header applies only with this process's token, and the application never receives it.
"""

import hashlib
import hmac
import os
import secrets
from typing import Any, NamedTuple

HEADER = "starling-peer"
# The processes of one command can share a port, so under `starling run` they derive the same token.
TOKEN = hashlib.sha256((os.environ.get("STARLING_RUN") or secrets.token_hex()).encode()).hexdigest()[:32]


class Peer(NamedTuple):
    address: str
    scheme: str

    def header(self) -> tuple[str, str]:
        return HEADER, f"{TOKEN} {self.address} {self.scheme}"


def parse(value: str | None) -> Peer | None:
    match (value or "").split(" "):
        case [token, address, "http" | "https" as scheme] if token.isascii() and hmac.compare_digest(token, TOKEN):
            return Peer(address, scheme)
    return None


def apply_to_environ(environ: dict[str, Any]) -> dict[str, Any]:
    if peer := parse(environ.pop("HTTP_STARLING_PEER", None)):
        environ["REMOTE_ADDR"], environ["wsgi.url_scheme"] = peer
    return environ
