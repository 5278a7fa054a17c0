"""The validated options of `use_starling`."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple
from urllib.parse import urlsplit


class Address(NamedTuple):
    """The admin address of a node."""

    host: str
    port: int

    @classmethod
    def from_url(cls, url: str) -> "Address":
        parts = urlsplit(url)
        if parts.scheme != "http" or not parts.hostname or parts.path not in ("", "/"):
            raise ValueError("url must be the admin address of a node, such as http://127.0.0.1:3001")
        return cls(parts.hostname, parts.port or 80)

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True)
class Options:
    seed: Address
    key: str | None = field(repr=False)
    name: str
    standby: bool
    max_buffer: int
    environ: Mapping[str, object]
    resume: bool = False

    def __post_init__(self) -> None:
        if self.key is not None and not (self.key.isascii() and self.key.isprintable()):
            raise ValueError("key must consist of printable ASCII characters")
        if self.max_buffer <= 0:
            raise ValueError("max_buffer must be positive")
