"""The field types of the worker protocol, and the length prefix of its frames."""

import json
import struct
from collections.abc import Callable, Collection, Iterator
from typing import Any, NamedTuple, TypeVar

from .._base.errors import ProtocolError

MAX_FRAME = 256 << 20
_HEAD = struct.Struct(">IB")

T = TypeVar("T")
Json = dict[str, Any]

ONLY_SOCKETS = "\0types s"
SKIPS_SOCKETS = "\0types ,s"


class Packet(NamedTuple):
    """A Socket.IO packet in the default parser's encoding."""

    text: str
    attachments: tuple[bytes, ...] = ()

    @property
    def size(self) -> int:
        return len(self.text) + sum(map(len, self.attachments))


class Target(NamedTuple):
    """The sockets in any of `rooms` (the whole namespace if there is none) and in none of `skipped`."""

    namespace: str
    rooms: Collection[str] = ()
    skipped: Collection[str] = ()
    types: str = ""
    """Which lists hold socket ids instead of room names: `ONLY_SOCKETS` for `rooms`, `SKIPS_SOCKETS` for `skipped`."""


def u8(value: int) -> bytes:
    return value.to_bytes(1, "big")


def u32(value: int) -> bytes:
    return value.to_bytes(4, "big")


def u64(value: int) -> bytes:
    return value.to_bytes(8, "big")


def blob(value: bytes) -> bytes:
    return len(value).to_bytes(4, "big") + value


def utf8(value: str) -> bytes:
    # Escape lone surrogates, which have no UTF-8 encoding: invalid UTF-8 would end the link. The escape is valid JSON.
    return value.encode("utf-8", "backslashreplace")


def text(value: str) -> bytes:
    return blob(utf8(value))


def texts(values: Collection[str]) -> bytes:
    return u32(len(values)) + b"".join(map(text, values)) if values else b"\0\0\0\0"


def document(value: Json) -> bytes:
    return text(json.dumps(value, separators=(",", ":")))


def packet(value: Packet) -> bytes:
    if not value.attachments:
        return text(value.text) + b"\0\0\0\0"
    return b"".join([text(value.text), u32(len(value.attachments)), *map(blob, value.attachments)])


def target(value: Target) -> bytes:
    return text(value.namespace) + texts(value.rooms) + exceptions(value)


def exceptions(value: Target) -> bytes:
    return texts([*value.skipped, value.types] if value.types else value.skipped)


def frame(kind: int, *fields: bytes) -> bytes:
    length = 1 + sum(map(len, fields))
    if length > MAX_FRAME:
        raise ValueError(f"a message of {length} bytes exceeds the limit of {MAX_FRAME} bytes")
    return b"".join((_HEAD.pack(length, kind), *fields))


class Reader:
    """Reads the fields of one frame. Malformed input raises `ProtocolError`."""

    def __init__(self, body: bytes) -> None:
        self._body = body
        self._at = 0

    def _take(self, count: int) -> bytes:
        start, self._at = self._at, self._at + count
        if self._at > len(self._body):
            raise ProtocolError("a frame is truncated")
        return self._body[start : self._at]

    def u8(self) -> int:
        return self._take(1)[0]

    def u32(self) -> int:
        return int.from_bytes(self._take(4), "big")

    def u64(self) -> int:
        return int.from_bytes(self._take(8), "big")

    def blob(self) -> bytes:
        return self._take(self.u32())

    def text(self) -> str:
        try:
            return self.blob().decode()
        except UnicodeDecodeError:
            raise ProtocolError("a string is not valid UTF-8") from None

    def items(self, item: Callable[[], T]) -> tuple[T, ...]:
        return tuple(item() for _ in range(self.u32()))

    def document(self) -> Json:
        try:
            value = json.loads(self.text())
        except ValueError:
            raise ProtocolError("a field is not valid JSON") from None
        if not isinstance(value, dict):
            raise ProtocolError("a field is not a JSON object")
        return value

    def packet(self) -> Packet:
        text, count = self.text(), self.u32()
        return Packet(text, tuple(self.blob() for _ in range(count)) if count else ())

    def finish(self) -> None:
        if self._at != len(self._body):
            raise ProtocolError("a frame has trailing bytes")


class Splitter:
    """Splits a byte stream into frames."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes) -> Iterator[bytes]:
        """Yields the kind and fields of each frame that `data` completes."""
        buffer = self._buffer
        buffer += data
        while len(buffer) >= 4:
            length = int.from_bytes(buffer[:4], "big")
            if not 0 < length <= MAX_FRAME:
                raise ProtocolError(f"a frame has the invalid length {length}")
            if len(buffer) < 4 + length:
                return
            body = bytes(buffer[4 : 4 + length])
            del buffer[: 4 + length]
            yield body
