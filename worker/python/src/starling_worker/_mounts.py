"""Finds the path under which the application has mounted a server. The server itself has no reference to that."""

import gc
import sys
from collections.abc import Iterator
from typing import Any

import socketio


def mounted_path(server: Any) -> str | None:
    """The root does not count: a framework that mounts a wrapper under a prefix removes that prefix."""
    return min((path for path in _paths(server) if path and path.strip("/")), default=None)


def _paths(server: Any) -> Iterator[str | None]:
    wrappers = (socketio.ASGIApp, socketio.WSGIApp)
    aiohttp_route = getattr(sys.modules.get("aiohttp.web"), "ResourceRoute", ())
    for item in gc.get_objects():
        # `isinstance` would make lazy proxies load their targets.
        if issubclass(type(item), wrappers):
            if any(value is server for value in vars(item).values()):
                yield vars(item).get("engineio_path")
        elif type(item) is aiohttp_route and getattr(item.handler, "__self__", None) is server.eio:
            yield item.resource.canonical
