"""Converts python-socketio's room names and packets to and from those of the worker protocol."""

import ast
import contextlib
import os
import re
import secrets
from collections.abc import Hashable
from numbers import Number
from typing import Any, cast
from uuid import UUID

from .fields import Packet

# Prefixes the names of rooms that are not strings. In Python the rooms 5 and "5" differ, but a node has only strings.
_PREFIX = "python:"
_SOCKET_ID = re.compile(r"[A-Za-z0-9_-]{20}")
# Matches the string rooms that could be mistaken for the name of a room that is not a string, such as "python:5". Only
# those need escaping, and not a room such as "python:help".
_LIKE_VALUE = re.compile(_PREFIX + r"""([-\d<]|b?['"]|[\w.]*\(|(True|False|None|inf|nan)\Z)""")
_SURROGATE = re.compile(r"[\ud800-\udfff]")
_INTERPRETER = secrets.token_hex(16)


class _Name(str):
    """Stands for a room of which only the name on the nodes is known, such as a UUID of another process."""

    __slots__ = ()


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
    if isinstance(room, str):
        is_ambiguous = _LIKE_VALUE.match(room) or (not room.isascii() and _SURROGATE.search(room))
        return _PREFIX + str.__repr__(room) if is_ambiguous and not isinstance(room, _Name) else room
    if type(room).__repr__ is object.__repr__:
        # Make the name unique to this process, because another process can have a different object at the same address.
        return f"{_PREFIX}{room!r} {_INTERPRETER} {os.getpid()}"
    return f"{_PREFIX}{_plain(room)!r}"


def _plain(value: object) -> object:
    """The simplest value that is equal as a dict key, such as 1 for `True`, 1.0 or a member of an `IntEnum`."""
    if isinstance(value, tuple):
        return tuple(map(_plain, value))
    if isinstance(value, str):
        return str.__str__(value)
    for kind in (int, float) if isinstance(value, Number) else ():
        with contextlib.suppress(ArithmeticError, TypeError, ValueError):
            if (plain := kind(cast(Any, value))) == value:
                return plain
    return value


def has_one_name(room: object) -> bool:
    """Whether all rooms that equal `room` get the same name on the nodes. An object with its own `__eq__` may not."""
    return room is None or isinstance(room, (str, int, float, UUID))


def room_from_name(name: str) -> Hashable:
    """Reverses `room_name` for strings and literals. Any other room keeps its string name."""
    if not _LIKE_VALUE.match(name):
        return name
    try:
        room: Hashable = ast.literal_eval(name.removeprefix(_PREFIX))
        hash(room)
    except (ValueError, SyntaxError, TypeError, RecursionError, MemoryError):
        return _Name(name)
    return room if room is not None and room_name(room) == name else _Name(name)


def encode(packet: Any) -> Packet:
    encoded = packet.encode()
    return Packet(encoded[0], tuple(encoded[1:])) if isinstance(encoded, list) else Packet(encoded)


def arguments(packet_class: Any, packet: Packet) -> list[Any]:
    """The payload of an event, which starts with its name, or of an ack."""
    decoded = packet_class(encoded_packet=packet.text)
    for attachment in packet.attachments:
        decoded.add_attachment(attachment)
    return list(decoded.data or ())
