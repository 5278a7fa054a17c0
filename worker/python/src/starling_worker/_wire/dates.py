"""Encodes the dates of MessagePack clients in the default JSON encoding, so that they stay dates.

A date is its ISO text with the final Z written as a Unicode escape. The case of the escape's last hex digit selects the
MessagePack extension: notepack's, which python-socketio passes to handlers as an `ExtType`, or the timestamp of the
specification.
"""

import importlib
import re
import secrets
import sys
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

from engineio import json
from socketio.packet import Packet

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_NANOS_PER_SECOND = 10**9
_NANOS_PER_MILLI = 10**6
# A random placeholder that marks a date's text during JSON encoding and decoding, where its final Z is escaped.
_MARK = secrets.token_hex(16)
_ESCAPED = re.compile(r'(?<!\\)("(?!0000)\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3,9})\\u005(?=[aA]")')


class _Json:
    """Takes the place of the module `json` in a packet class."""

    def __init__(self, default: Callable[[object], object] | None) -> None:
        self._msgpack = importlib.import_module("msgpack")
        self._default = default

    def dumps(self, data: object, **options: Any) -> str:
        try:
            return str(json.dumps(data, **options))
        except TypeError:
            return str(json.dumps(self._marked(data), **options)).replace(_MARK, "\\u005")

    def loads(self, text: str) -> object:
        marked, count = _ESCAPED.subn(rf"\g<1>{_MARK}", text) if "\\u005" in text else (text, 0)
        return self._restored(json.loads(marked)) if count else json.loads(text)

    def _marked(self, value: Any, may_convert: bool = True) -> object:
        if isinstance(value, self._msgpack.Timestamp):
            return _text_of(value.to_unix_nano()) + f"{_MARK}A"
        if isinstance(value, self._msgpack.ExtType) and value.code == 0 and len(value.data) == 8:
            return _text_of(int.from_bytes(value.data, signed=True) * _NANOS_PER_MILLI) + f"{_MARK}a"
        if isinstance(value, dict):
            return {key: self._marked(item) for key, item in value.items()}
        if isinstance(value, list | tuple):
            return [self._marked(item) for item in value]
        if self._default and may_convert and not isinstance(value, str | int | float | bytes | None):
            return self._marked(self._default(value), may_convert=False)
        return value

    def _restored(self, value: object) -> object:
        if isinstance(value, dict):
            return {key: self._restored(item) for key, item in value.items()}
        if isinstance(value, list):
            return [self._restored(item) for item in value]
        if not (isinstance(value, str) and value.endswith(_MARK, 0, -1)):
            return value
        time, _, fraction = value[: -len(_MARK) - 1].partition(".")
        seconds = (datetime.fromisoformat(f"{time}Z") - _EPOCH) // timedelta(seconds=1)
        nanoseconds = seconds * _NANOS_PER_SECOND + int(fraction.ljust(9, "0"))
        if value.endswith("A"):
            return self._msgpack.Timestamp.from_unix_nano(nanoseconds)
        return self._msgpack.ExtType(0, (nanoseconds // _NANOS_PER_MILLI).to_bytes(8, signed=True))


def packet_class_for(original: Any) -> type:
    """A packet class for the default encoding that accepts and returns the same values as a `MsgPackPacket`.

    That class has no limit on binary values, so only the node's applies.
    """
    members = {
        "json": _Json(getattr(original, "dumps_default", None)),
        "allow_binary_packets": True,
        "max_binary_attachment_count": sys.maxsize,
    }
    return type("Packet", (Packet,), members)


def _text_of(nanoseconds: int) -> str:
    seconds, rest = divmod(nanoseconds, _NANOS_PER_SECOND)
    time = (_EPOCH + timedelta(seconds=seconds)).replace(tzinfo=None).isoformat()
    return f"{time}.{rest:09}".removesuffix("000000")
