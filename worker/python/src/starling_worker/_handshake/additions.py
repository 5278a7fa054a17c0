"""Saves what the HTTP server and its middleware have changed in a handshake, for the worker to which the client moves.

That worker then need not run the middleware again, which could reuse a one-time token. Unchanged parts such as the
credentials are not saved, because that worker also receives the original handshake.
"""

from collections.abc import Callable, Mapping
from typing import Any

from .._wire import state
from .._wire.environ import AIOHTTP, SCOPE

# The keys of an environ or ASGI scope that are not saved for a client's move to another worker: those of the HTTP
# server or a router, and copies of the request's target and headers.
_SERVER_PREFIXES = ("wsgi.", "asgi.", "werkzeug.", "gunicorn.", "eventlet.", "starlette.", "fastapi", "starling.")
_SERVER_KEYS = {AIOHTTP, "RAW_URI", "REQUEST_URI", "headers_raw", "headers", "state", "extensions", "asgi"}
_ROUTER_KEYS = {"app", "router", "route", "endpoint"}
_MAX_BYTES = 64 << 10


def encode(before: Mapping[str, Any], after: Mapping[str, Any]) -> str:
    """Encodes the differences between two environs. Raises `ValueError` if they cannot be saved."""
    encoded = state.encode(changes(before, after))
    if len(encoded) > _MAX_BYTES:
        raise ValueError("it is larger than 64 KiB")
    return encoded.decode()


def changes(before: Mapping[str, Any], after: Mapping[str, Any]) -> dict[str, Any]:
    """The changed entries and the removed keys of an environ, and of nested parts such as the ASGI scope.

    Raises `ValueError` if an aiohttp request has a custom attribute, because only its items can be saved.
    """
    saved: dict[str, Any] = {}
    old_parts = _parts(before)
    for part, new in _parts(after).items():
        old = old_parts.get(part, {})
        changed = {key: value for key, value in new.items() if key not in old or not _is_same(old[key], value)}
        removed = [key for key in old if key not in new]
        if changed or removed:
            saved[part] = [changed, removed]
    return saved


def apply(encoded: str, environ: dict[str, Any], complete: Callable[[dict[str, Any]], None]) -> None:
    """Applies the changes from `encode` to an environ. `complete` then adds the HTTP server's own objects to it."""
    saved = state.decode(encoded.encode())

    def change(part: str, target: Any) -> None:
        changed, removed = saved.get(part, ({}, ()))
        target.update(changed)
        for key in removed:
            target.pop(key, None)

    change("environ", environ)
    complete(environ)
    change(AIOHTTP, environ.get(AIOHTTP, {}))
    if scope := environ.get(SCOPE):
        change("scope", scope)
        change("state", scope.setdefault("state", {}))
        change("headers", headers := _by_name(scope["headers"]))
        scope["headers"] = [(name, value) for name, values in headers.items() for value in values]


def _by_name(pairs: list[tuple[bytes, bytes]]) -> dict[bytes, list[bytes]]:
    headers: dict[bytes, list[bytes]] = {}
    for name, value in pairs:
        headers.setdefault(name, []).append(value)
    return headers


def _parts(environ: Mapping[str, Any]) -> dict[str, Mapping[Any, Any]]:
    parts: dict[str, Mapping[Any, Any]] = {"environ": _own(environ) | {"wsgi.url_scheme": environ["wsgi.url_scheme"]}}
    if scope := environ.get(SCOPE):
        own = {key: value for key, value in _own(scope).items() if key not in _ROUTER_KEYS}
        if isinstance(own.get("session"), dict):
            # Convert the session to a plain dict. Starlette's subclass only tracks changes for the response.
            own["session"] = dict(own["session"])
        parts.update(scope=own, state=scope.get("state", {}), headers=_by_name(scope["headers"]))
    if AIOHTTP in environ:
        request = environ[AIOHTTP]
        if attributes := [name for name in vars(request) if not name.startswith("_")]:
            raise ValueError(f"it has the attribute {attributes[0]}")
        parts[AIOHTTP] = dict(request)
    return parts


def _own(entries: Mapping[str, Any]) -> dict[str, Any]:
    return {
        k: value for k, value in entries.items() if k not in _SERVER_KEYS and not str(k).startswith(_SERVER_PREFIXES)
    }


def _is_same(old: object, new: object) -> bool:
    return old is new or (type(old) is type(new) and type(old) in (str, bytes, tuple, list) and old == new)
