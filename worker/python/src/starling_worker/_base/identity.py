"""A socket's user, as `identify` has named it."""

import json
import re
from typing import NamedTuple

_USER_BYTES = 256
_INFO_BYTES = 1024
_FORBIDDEN = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]")


class Identity(NamedTuple):
    """A socket's user id, which is empty after a sign-out, and its `info` as JSON text, which may be empty."""

    user: str
    info: str


class Declined(BaseException):
    """Ends a connect handler whose client is not the user of the session that it is recovering.

    It is no `Exception`, so that the application's error handling does not continue with that session.
    """


def parse_identity(user: str | None, info: object) -> Identity:
    """Validates the arguments of `identify`, because a node would close the worker's link on an invalid user."""
    if user is None:
        return Identity("", "")
    if not isinstance(user, str):
        raise TypeError(f"user must be a str or None, not {type(user).__name__}: pass str(id)")
    if _FORBIDDEN.search(user):
        raise ValueError("user must not contain control characters or surrogates")
    encoded = user.encode()
    if not 0 < len(encoded) <= _USER_BYTES:
        raise ValueError(f"user must have 1 to {_USER_BYTES} bytes in UTF-8, not {len(encoded)}")
    # Decode again to get a plain `str`, because a subclass of `str` could not be saved with the session.
    return Identity(encoded.decode(), "" if info is None else _encode_info(info))


def _encode_info(info: object) -> str:
    try:
        text = json.dumps(info, separators=(",", ":"), ensure_ascii=False, allow_nan=False)
        size = len(text.encode())
    except TypeError as error:
        raise TypeError(f"info must be a JSON value: {error}") from None
    except (ValueError, RecursionError) as error:
        raise ValueError(f"info must be a JSON value: {error}") from None
    if size > _INFO_BYTES:
        raise ValueError(f"info must have at most {_INFO_BYTES} bytes as JSON, not {size}")
    return text
