"""Converts python-socketio's room names and packets to and from those of the worker protocol."""

import ast
import re
from collections.abc import Hashable
from typing import Any

from ._wire import Packet

# Any hashable value can name a room in Python, and the rooms 5 and "5" differ. A node only has strings.
_PREFIX = "python:"
_SOCKET_ID = re.compile(r"[A-Za-z0-9_-]{20}")


def is_socket_id(sid: object) -> bool:
    return isinstance(sid, str) and _SOCKET_ID.fullmatch(sid) is not None


def check_namespace(namespace: str) -> None:
    if not isinstance(namespace, str) or not namespace.startswith("/") or "," in namespace or "\0" in namespace:
        raise ValueError(f"{namespace!r} is not a namespace")


def as_list(rooms: Any) -> list[Any]:
    """Reads one room or a collection of rooms, as python-socketio does."""
    return list(rooms) if hasattr(rooms, "__len__") and not isinstance(rooms, str) else [rooms]


def payload_of(event: str, data: object) -> list[object]:
    return [event, *(data if isinstance(data, tuple) else () if data is None else (data,))]


def room_name(room: object) -> str:
    return room if isinstance(room, str) else f"{_PREFIX}{room!r}"


def room_from_name(name: str) -> Hashable:
    """Reverses `room_name` for strings and literals. Any other room keeps its string name."""
    if name.startswith(_PREFIX):
        try:
            room: Hashable = ast.literal_eval(name.removeprefix(_PREFIX))
            hash(room)
        except (ValueError, SyntaxError, TypeError, RecursionError, MemoryError):
            return name
        if room is not None and room_name(room) == name:
            return room
    return name


def encode(packet: Any) -> Packet:
    encoded = packet.encode()
    return Packet(encoded[0], tuple(encoded[1:])) if isinstance(encoded, list) else Packet(encoded)


def arguments(packet_class: Any, packet: Packet) -> list[Any]:
    """The payload of an event, which starts with its name, or of an ack."""
    decoded = packet_class(encoded_packet=packet.text)
    for attachment in packet.attachments:
        decoded.add_attachment(attachment)
    return list(decoded.data or ())
