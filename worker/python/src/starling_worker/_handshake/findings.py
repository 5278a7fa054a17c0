"""Computes digests of what the application's middleware has added to a handshake.

A session moves to another instance only if the digests are equal on both, so that a signed-in user does not become a
guest there.

Invariants: no property of the application's objects is evaluated; what cannot be compared gets a digest that equals no
other.
"""

import hashlib
import inspect
import json
import secrets
from collections.abc import Mapping
from decimal import Decimal
from enum import Enum
from typing import Any, NamedTuple
from uuid import UUID

from .._wire.environ import AIOHTTP
from . import additions

# The nesting depth up to which class instances on a request are included in the request's digest. The limit is low
# because such objects refer to pools and caches.
_CLASS_DEPTH = 2
_PLAIN_DEPTH = 8
# The most nested values that are hashed for one property of a handshake's request. A larger property gets a random
# digest. Its session then stays on its instance, because a move requires equal digests on both instances.
_MAX_VALUES = 10_000
# The most request properties that get a digest each. With more, only the overall digest is sent, because the handshake
# must fit into one frame between nodes.
_MAX_PROPERTIES = 100
_MAX_NAME_LENGTH = 100
# The length of one property's digest in hexadecimal digits: 128 bits.
_PROPERTY_DIGEST_LENGTH = 32
# The prefix of a request property's name among the digests, by the part of the environ that contains the property. Any
# other part, such as the ASGI scope, uses its own name and a dot.
_PREFIXES = {"environ": "", AIOHTTP: "request."}
_SCALARS = (type(None), bool, int, float, str, bytes, Decimal, UUID)
# The entries that the digest skips, because they describe this process's HTTP server or the worker's connection to it.
_OF_PROCESS = {"SERVER_NAME", "SERVER_PORT", "SERVER_SOFTWARE", "REMOTE_PORT", "server"}
# The modules through which a request passes without a check of its credentials.
_PASSING = (
    *("engineio.", "socketio.", "flask_socketio.", "flask.app.", "werkzeug.debug.", "werkzeug.middleware.proxy_fix."),
    *("starlette.applications.", "starlette.routing.", "starlette._exception_handler."),
    *(f"starlette.middleware.{name}." for name in ("cors", "errors", "exceptions", "gzip")),
    *("fastapi.applications.", "fastapi.routing.", "fastapi.middleware.", "aiohttp.web_app.", "aiohttp_cors."),
    "starling_worker.",
)
# The modules of HTTP servers. The search of the call stack for middleware stops at them. Tornado is left out so that it
# always counts as having middleware: a check in its `prepare` method has left the stack before Engine.IO runs.
_SERVERS = (
    *("uvicorn.", "gunicorn.", "werkzeug.serving.", "aiohttp.web_protocol."),
    *("gevent.pywsgi.", "geventwebsocket.", "eventlet.wsgi."),
)


class Findings(NamedTuple):
    digest: str = ""
    guarded: bool = False
    """Whether code of the application that can refuse a handshake, such as middleware, has seen the request."""
    once: bool = False
    """Whether the application has its own Engine.IO connect handler, which a stock server calls once per session."""
    properties: dict[str, str] | None = None
    """A digest for each property of the request. Any difference in the overall `digest` shows in one of these."""


def has_middleware() -> bool:
    """Whether the current request has passed through unknown code on its way from the HTTP server to the caller."""
    frame = inspect.currentframe()
    while frame := frame and frame.f_back:
        module = f"{frame.f_globals.get('__name__')}."
        if not module.startswith(_PASSING):
            return not module.startswith(_SERVERS)
    return True


def has_connect_handler(eio: Any) -> bool:
    """Whether the application has replaced Engine.IO's connect handler, in which it can refuse a client."""
    return not f"{getattr(eio.handlers.get('connect'), '__module__', None)}.".startswith(_PASSING)


def of_changes(before: Mapping[str, Any], after: Mapping[str, Any], variables: Mapping[str, object]) -> Findings:
    """Computes the digests of what middleware has changed in an environ and in the context variables."""
    try:
        parts = additions.changes(before, after)
    except (ValueError, RuntimeError):
        return incomparable()
    changes: dict[str, object] = {}
    entries: list[tuple[str, object]] = []
    for part, (changed, removed) in parts.items():
        outlines = {key: _outline(value, 1) for key, value in changed.items() if key not in _OF_PROCESS}
        changes[part] = [{str(key): outline for key, outline in outlines.items()}, removed]
        entries += [(_name(part, key), outline) for key, outline in outlines.items()]
        entries += [(_name(part, key), None) for key in removed]
    # Do not read class instances in context variables, because tracing agents keep their per-request spans there.
    context = {name: _outline(value, _CLASS_DEPTH + 1) for name, value in variables.items()}
    entries += [(_name("context", name), outline) for name, outline in context.items()]
    return Findings(_digest([changes, context]), properties=_digests(entries))


def incomparable() -> Findings:
    return Findings(_unique())


def _unique() -> str:
    return secrets.token_hex(16)


def _digest(outline: object) -> str:
    return hashlib.sha256(json.dumps(outline, sort_keys=True, default=str).encode()).hexdigest()


def _name(part: str, key: object) -> str:
    return _PREFIXES.get(part, f"{part}.") + (key.decode("latin-1") if isinstance(key, bytes) else str(key))


def _digests(entries: list[tuple[str, object]]) -> dict[str, str] | None:
    """Computes a digest for each property, or None if there are too many.

    Names equal after truncation share a digest.
    """
    if len(entries) > _MAX_PROPERTIES:
        return None
    digests: dict[str, str] = {}
    for entry in entries:
        # Replace lone surrogates, because a node refuses JSON that contains one.
        name = entry[0][:_MAX_NAME_LENGTH].encode(errors="replace").decode()
        digests[name] = _digest([digests.get(name), entry])[:_PROPERTY_DIGEST_LENGTH]
    return digests


def _outline(value: object, depth: int) -> object:
    try:
        return _Outline().of(value, depth)
    except (ValueError, RuntimeError):
        return _unique()


class _Outline:
    """Reduces a value to JSON without the parts that differ between two processes for the same user."""

    def __init__(self) -> None:
        self._values = 0

    def of(self, value: Any, depth: int) -> object:
        self._values += 1
        kind = type(value)
        if self._values > _MAX_VALUES:
            raise ValueError("too many values")
        if kind in _SCALARS:
            return repr(value)
        if issubclass(kind, Enum):
            return value._name_
        if depth > (_PLAIN_DEPTH if kind in (dict, list, tuple, set, frozenset) else _CLASS_DEPTH):
            return kind.__qualname__
        if issubclass(kind, list | tuple):
            return [self.of(item, depth + 1) for item in value]
        if issubclass(kind, set | frozenset):
            return sorted(json.dumps(self.of(item, depth + 1), sort_keys=True) for item in value)
        items = dict.items(value) if issubclass(kind, dict) else _attributes(value).items()
        return [kind.__qualname__, {str(self.of(key, depth + 1)): self.of(item, depth + 1) for key, item in items}]


def _attributes(value: object) -> dict[str, object]:
    """Reads an object's attributes without `vars`, which would make a lazy proxy load its target.

    Callables are skipped, because they hold no result of a middleware.
    """
    try:
        attributes: dict[str, object] = {} if callable(value) else object.__getattribute__(value, "__dict__")
    except AttributeError:
        names = (name for base in type(value).__mro__ for name in vars(base).get("__slots__", ()))
        slots = {name: inspect.getattr_static(value, name, None) for name in names}
        return {name: _slot(slot, value) for name, slot in slots.items() if inspect.ismemberdescriptor(slot)}
    return attributes


def _slot(slot: Any, value: object) -> object:
    try:
        return slot.__get__(value)
    except AttributeError:
        return None
