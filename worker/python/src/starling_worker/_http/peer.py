"""The header `Starling-Peer: TOKEN ADDRESS SCHEME`, which names the visitor of a page request or of a handshake.

If the node leaves the request unchanged, `PORT LOCAL_ADDRESS LOCAL_PORT` of the caller's connection follow.

Invariant: the header applies only with this process's token, and the application never receives it.
"""

import hashlib
import hmac
import os
import secrets
from typing import Any, NamedTuple

HEADER = "starling-peer"
# Authenticates the header that has the client's address. Under `starling start` all processes of the application derive
# the same token, because they can share a port.
TOKEN = hashlib.sha256((os.environ.get("STARLING_RUN") or secrets.token_hex()).encode()).hexdigest()[:32]


class Peer(NamedTuple):
    address: str
    scheme: str
    port: int = 0
    local: tuple[str, int] | None = None
    """The address to which the caller has connected."""

    @classmethod
    def of_handshake(cls, request: dict[str, Any]) -> "Peer":
        address, scheme = request.get("peer") or request["address"], "https" if request["secure"] else "http"
        if ends := request.get("ends"):
            return cls(address, scheme, ends["port"], (ends["local_address"], ends["local_port"]))
        return cls(address, scheme)

    @property
    def remote(self) -> tuple[str, int]:
        return self.address, self.port

    def header(self) -> tuple[str, str]:
        ends = f" {self.port} {self.local[0]} {self.local[1]}" if self.local else ""
        return HEADER, f"{TOKEN} {self.address} {self.scheme}{ends}"


def parse(value: str | None) -> Peer | None:
    token, *words = (value or "").split(" ")
    if not (token.isascii() and hmac.compare_digest(token, TOKEN)):
        return None
    match words:
        case [address, "http" | "https" as scheme]:
            return Peer(address, scheme)
        case [address, "http" | "https" as scheme, port, local_address, local_port]:
            return Peer(address, scheme, int(port), (local_address, int(local_port)))
    return None


def apply_to_environ(environ: dict[str, Any]) -> dict[str, Any]:
    if peer := parse(environ.pop("HTTP_STARLING_PEER", None)):
        environ["REMOTE_ADDR"], environ["wsgi.url_scheme"] = peer.address, peer.scheme
        if peer.local:
            # Werkzeug has a number here, and the other servers a string.
            environ["REMOTE_PORT"] = peer.port if isinstance(environ.get("REMOTE_PORT"), int) else str(peer.port)
            environ["SERVER_PORT"] = str(peer.local[1])
    return environ
