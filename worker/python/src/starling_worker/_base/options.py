"""The validated options of `use_starling`, and their defaults in the environment."""

import ipaddress
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from ssl import SSLContext
from typing import NamedTuple
from urllib.parse import urlsplit

from .secret import WORKER_PORT_SCHEME, cluster_urls, derived_key


class Address(NamedTuple):
    """The address of a node's admin port or worker port."""

    host: str
    port: int
    secure: bool = False
    is_worker_port: bool = False

    @classmethod
    def from_url(cls, url: str) -> "Address":
        parts = urlsplit(url)
        if parts.scheme == WORKER_PORT_SCHEME and parts.hostname and parts.port:
            return cls(parts.hostname, parts.port, is_worker_port=True)
        if parts.scheme not in ("http", "https") or not parts.hostname or parts.path not in ("", "/"):
            raise ValueError("url must be the admin address of a node, such as http://127.0.0.1:3001")
        secure = parts.scheme == "https"
        return cls(parts.hostname, parts.port or (443 if secure else 80), secure)

    @property
    def is_name(self) -> bool:
        try:
            ipaddress.ip_address(self.host)
        except ValueError:
            return True
        return False

    def of_peer(self, node: Mapping[str, str]) -> "Address":
        """The address at which to reach a `node` from the cluster's node list.

        It uses this address's scheme, unless the node lists a worker port.
        """
        if self.is_worker_port or "worker_port" in node:
            return Address.from_url(f"{WORKER_PORT_SCHEME}://{node.get('worker_port', node['admin'])}")
        scheme, url = "https://" if self.secure else "http://", node.get("url", "")
        return Address.from_url(url if url.startswith(scheme) else scheme + node["admin"])

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def parse_seeds(url: str | Sequence[str] | None) -> tuple[Address, ...]:
    """Parses the nodes' addresses from one URL, a comma-separated string or a list. None uses the environment."""
    # Under `starling check`, the worker links only to the check's node, whatever its options and variables are.
    url = os.environ.get("STARLING_RUN_CHECK_URL", url)
    url = (os.environ.get("STARLING_URL") or cluster_urls()) if url is None else url
    urls = (part.strip() for each in ([url] if isinstance(url, str) else url) for part in each.split(","))
    seeds = tuple(dict.fromkeys(map(Address.from_url, filter(None, urls))))
    if not seeds:
        raise ValueError("pass url, set STARLING_URL or STARLING_CLUSTER, or run the application with `starling start`")
    if len({(seed.secure, seed.is_worker_port) for seed in seeds}) > 1:
        raise ValueError("the addresses in url must all start with http, or all with https")
    return seeds


def port_option(variable: str, given: int | None = None) -> int | None:
    """A port that the application has passed, or else the one in an environment variable."""
    value = os.environ.get(variable, "").strip() if given is None else str(given)
    if value and not (value.isdecimal() and 0 < int(value) < 65536):
        name = variable if given is None else variable.removeprefix("STARLING_").lower()
        raise ValueError(f"{name} must be a port from 1 to 65535")
    return int(value) if value else None


def switch_option(variable: str, given: bool | None) -> bool:
    """A switch that the application has passed, or else the one in an environment variable."""
    if given is not None:
        return bool(given)
    value = os.environ.get(variable, "").strip().lower()
    if value not in ("", "0", "false", "1", "true"):
        raise ValueError(f"{variable} must be 1, true, 0 or false")
    return value in ("1", "true")


def clean_key(key: str | bytes | None, seed: Address | None = None) -> str | None:
    """Normalizes the worker's key, which may be the content of a key file.

    An invalid key is rejected here, because an HTTP library's error would reveal it.
    """
    needs_secret = seed is not None and seed.is_worker_port
    key = os.environ.get("STARLING_RUN_CHECK_KEY", key)
    if key is None:
        key = (derived_key() if needs_secret else None) or os.environ.get("STARLING_KEY")
    if needs_secret and not key:
        raise ValueError("STARLING_CLUSTER needs STARLING_SECRET or STARLING_SECRET_FILE")
    text = (key.decode("latin-1") if isinstance(key, bytes) else key or "").strip()
    if not (text.isascii() and text.isprintable()):
        raise ValueError("key must be one line of printable ASCII characters")
    return text or None


@dataclass(frozen=True)
class Options:
    seeds: tuple[Address, ...]
    key: str | None = field(repr=False)
    name: str
    standby: bool
    max_buffer: int
    environ: Mapping[str, object]
    resume: bool = False
    serve_clients: bool | None = None
    tls: SSLContext | None = field(default=None, kw_only=True)
    http_port: int | None = field(default=None, kw_only=True)
    supervised: bool = field(default=False, kw_only=True)
    automatic: bool = field(default=False, kw_only=True)
    """Whether `starling start` has created the worker without the application calling `use_starling`."""
    recover: bool = field(default=False, kw_only=True)
    require_guards: bool | None = field(default=None, kw_only=True)
    recovery_window: float = field(default=120, kw_only=True)

    def __post_init__(self) -> None:
        if self.seeds[0].secure and self.tls is None:
            raise ValueError("an https url needs a TLS context")
        if self.max_buffer <= 0:
            raise ValueError("max_buffer must be positive")
        if not 0.001 <= self.recovery_window <= 86_400:
            raise ValueError("recovery_window must be a number of seconds, at most a day")
