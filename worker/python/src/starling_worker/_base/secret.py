"""`STARLING_CLUSTER` and `STARLING_SECRET`, read as the node reads them."""

import base64
import hmac
import os
import re
from pathlib import Path

WORKER_PORT_SCHEME = "starling"

_MESH_PORT = 17946
_SECRET_CHARS_MIN = 32


def cluster_urls() -> list[str]:
    """The URLs of the worker ports of the instances in `STARLING_CLUSTER`. Each is the node-to-node port plus one."""
    return [_url_of(host) for item in _items_of(os.environ.get("STARLING_CLUSTER", "")) for host in item.split()]


def derived_key() -> str | None:
    """Derives the worker's key from the first cluster secret, which every instance accepts throughout a rotation."""
    value, file = os.environ.get("STARLING_SECRET", ""), os.environ.get("STARLING_SECRET_FILE", "")
    if value and file:
        raise ValueError("set only one of STARLING_SECRET and STARLING_SECRET_FILE")
    if not value and not file:
        return None
    secret = next(iter(_items_of(value or _read(file))), "")
    if len(secret) < _SECRET_CHARS_MIN or re.search("[^!-~]", secret):
        source = "STARLING_SECRET_FILE, saved as UTF-8," if file else "STARLING_SECRET"
        raise ValueError(f"{source} needs at least {_SECRET_CHARS_MIN} ASCII characters, without spaces or line breaks")
    digest = hmac.digest(secret.encode(), b"starling worker key", "sha256")
    return base64.urlsafe_b64encode(digest).decode().rstrip("=")


def _url_of(item: str) -> str:
    is_bare_ipv6 = item.count(":") > 1 and not item.startswith("[")
    parts = re.fullmatch(r"([\w.-]+|\[[\da-fA-F:.]+\])(?::(\d+))?", f"[{item}]" if is_bare_ipv6 else item)
    if not parts or not 0 < (port := int(parts[2] or _MESH_PORT)) < 65535:
        raise ValueError("STARLING_CLUSTER needs HOST or HOST:PORT, or a list of them")
    return f"{WORKER_PORT_SCHEME}://{parts[1]}:{port + 1}"


def _read(file: str) -> str:
    try:
        return Path(file).read_text("utf-8-sig", errors="replace")
    except OSError as error:
        raise ValueError(f"cannot read STARLING_SECRET_FILE: {error}") from None


def _items_of(text: str) -> list[str]:
    """Splits at commas, and drops surrounding space and the quotes that `docker --env-file` passes on."""
    return list(filter(None, (re.sub(r"""^[\s"']+|[\s"']+$""", "", item) for item in text.split(","))))
