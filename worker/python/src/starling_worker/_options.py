"""The validated options of `use_starling`."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from ssl import SSLContext
from typing import NamedTuple
from urllib.parse import urlsplit


class Address(NamedTuple):
    """The admin address of a node."""

    host: str
    port: int
    secure: bool = False

    @classmethod
    def from_url(cls, url: str) -> "Address":
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname or parts.path not in ("", "/"):
            raise ValueError("url must be the admin address of a node, such as http://127.0.0.1:3001")
        secure = parts.scheme == "https"
        return cls(parts.hostname, parts.port or (443 if secure else 80), secure)

    def of_peer(self, node: Mapping[str, str]) -> "Address":
        """The address of a node that another has listed, with the scheme of this one."""
        scheme, url = "https://" if self.secure else "http://", node.get("url", "")
        return Address.from_url(url if url.startswith(scheme) else scheme + node["admin"])

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def clean_key(key: str | bytes | None) -> str | None:
    """Accepts the content of a key file. The error must not show the key, as that of an HTTP library would."""
    text = (key.decode("latin-1") if isinstance(key, bytes) else key or "").strip()
    if not (text.isascii() and text.isprintable()):
        raise ValueError("key must be one line of printable ASCII characters")
    return text or None


@dataclass(frozen=True)
class Options:
    seed: Address
    key: str | None = field(repr=False)
    name: str
    standby: bool
    max_buffer: int
    environ: Mapping[str, object]
    resume: bool = False
    serve_clients: bool | None = None
    tls: SSLContext | None = field(default=None, kw_only=True)

    def __post_init__(self) -> None:
        if self.seed.secure and self.tls is None:
            raise ValueError("an https url needs a TLS context")
        if self.max_buffer <= 0:
            raise ValueError("max_buffer must be positive")
