"""Encodes the sessions that a node keeps for a socket. Decoding builds only plain values and never runs code.

The format is JSON. Each value that is not a JSON scalar or a list is an object whose one key names its type.
"""

import base64
import json
from collections.abc import Callable
from datetime import date, datetime, timezone
from decimal import Decimal
from typing import Any
from uuid import UUID

_FORMAT = b"python/1:"
_MAX_BYTES = 1 << 20

_SCALARS = frozenset({type(None), bool, int, float, str})
_DECODERS: dict[str, Callable[[Any], object]] = {
    "dict": dict,
    "tuple": tuple,
    "set": set,
    "frozenset": frozenset,
    "bytes": base64.b64decode,
    "date": date.fromisoformat,
    "datetime": datetime.fromisoformat,
    "Decimal": Decimal,
    "UUID": UUID,
}


def encode(sessions: dict[str, Any]) -> bytes:
    """Encodes a socket's sessions. Raises `ValueError` unless `decode` would return equal values of the same types."""
    try:
        state = _FORMAT + json.dumps(_tag(sessions), separators=(",", ":")).encode()
    except RecursionError:
        raise ValueError("it contains itself or is nested too deeply") from None
    if len(state) > _MAX_BYTES:
        raise ValueError("it is larger than 1 MiB")
    return state


def decode(state: bytes) -> dict[str, Any]:
    if not state.startswith(_FORMAT):
        raise ValueError("it has the format of another package or version")
    try:
        return dict(json.loads(state.removeprefix(_FORMAT), object_hook=_untag))
    except (ValueError, LookupError, TypeError, AttributeError, ArithmeticError, RecursionError):
        raise ValueError("it is malformed") from None


def _tag(value: Any) -> object:
    """Converts a value to JSON with type tags. Containers are copied first, because another thread can change them."""
    kind = type(value)
    if kind in _SCALARS:
        return value
    if kind is dict:
        return {"dict": [(_tag(key), _tag(item)) for key, item in value.copy().items()]}
    if kind in (list, tuple, set, frozenset):
        items = [_tag(item) for item in list(value)]
        return items if kind is list else {kind.__name__: items}
    if kind is bytes:
        return {"bytes": base64.b64encode(value).decode()}
    if kind is datetime and not isinstance(value.tzinfo, timezone | None):
        raise ValueError("it contains a datetime whose time zone is not a fixed offset")
    if kind in (date, datetime, Decimal, UUID):
        return {kind.__name__: str(value)}
    raise ValueError(f"it contains a value of type {kind.__qualname__}")


def _untag(tagged: dict[str, Any]) -> object:
    ((name, value),) = tagged.items()
    return _DECODERS[name](value)
