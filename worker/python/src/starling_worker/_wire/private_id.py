"""The private id with which a client recovers its session, and its removal from `auth`.

A client sends the id whenever it reconnects, also to a version of the application that no longer has `recover`. The
ids of this package therefore end in two fixed bytes, which distinguish them from an application's own `auth.pid`.
"""

import base64
import contextlib
import re
import secrets
import time
from typing import Any

from .convert import encode
from .fields import Packet

_SHAPE = re.compile(r"[A-Za-z0-9_-]{21}[AQgw]")
_MARK = b"\x5a\x71"


def new_private_id() -> str:
    """Creates a secret recovery id.

    It begins with the time, so that a node can recognize a session that has only just begun, and wait for its record to
    arrive.
    """
    created = (int(time.time()) & 0xFFFF).to_bytes(2)
    return base64.urlsafe_b64encode(created + secrets.token_bytes(12) + _MARK).decode().rstrip("=")


def split_private_id(packet_class: Any, connect: Packet, recover: bool) -> tuple[str | None, Packet]:
    """Returns the id in a CONNECT packet, and the packet without `pid` and `offset`."""
    if '"pid"' not in connect.text:
        return None, connect
    # Ignore a malformed packet here, because the server reports it when it decodes the packet itself.
    with contextlib.suppress(ValueError, RecursionError):
        decoded = packet_class(encoded_packet=connect.text)
        pid = decoded.data.get("pid") if isinstance(decoded.data, dict) else None
        if isinstance(pid, str) and _SHAPE.fullmatch(pid) and (recover or _is_marked(pid)):
            decoded.data = {name: each for name, each in decoded.data.items() if name not in ("pid", "offset")} or None
            return pid, encode(decoded)
    return None, connect


def _is_marked(pid: str) -> bool:
    return base64.urlsafe_b64decode(pid + "==").endswith(_MARK)
