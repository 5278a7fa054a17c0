"""Finds where the application has mounted a server. The server itself has no reference to that."""

import asyncio
import gc
import logging
import sys
import threading
from collections import deque
from collections.abc import Iterator
from types import CodeType, FrameType, FunctionType, MethodType, ModuleType
from typing import Any

import socketio

from ._launch import records

_WRAPPERS = (socketio.ASGIApp, socketio.WSGIApp)
_SERVERS = (socketio.Server, socketio.AsyncServer)
# Through these, everything in a process refers to everything else.
_HUBS = (ModuleType, CodeType, FrameType, logging.Logger, threading.Thread, asyncio.AbstractEventLoop, asyncio.Future)
_MAX_OBJECTS = 200_000
_MAX_REFERENCES = 10_000


class Mounts:
    """The result of one search of the heap."""

    def __init__(self, server: Any) -> None:
        paths = list(_paths(server))
        self.exist = bool(paths)
        # The root does not count: a framework that mounts a wrapper under a prefix removes that prefix.
        self.path = min((path for path in paths if path and path.strip("/")), default=None)


def route_to(server: Any, application: object) -> list[Any]:
    """The shortest chain of references from a web application to code that passes requests to the server, if any."""
    parents: dict[int, tuple[object, int | None]] = {id(application): (application, None)}
    queue = deque([application])
    while queue and len(parents) < _MAX_OBJECTS:
        item = queue.popleft()
        references = _references(item)
        if _is_mount(item, references, server):
            route: list[Any] = []
            key: int | None = id(item)
            while key is not None:
                item, key = parents[key]
                route.append(item)
            return route[::-1]
        for reference in references[:_MAX_REFERENCES]:
            if id(reference) not in parents and gc.is_tracked(reference):
                parents[id(reference)] = reference, id(item)
                queue.append(reference)
    return []


def _is_mount(item: Any, references: list[Any], server: Any) -> bool:
    if issubclass(type(item), _WRAPPERS):
        references = list(vars(item).values())
    elif type(item) is MethodType:
        if getattr(item.__func__, "__name__", None) != "handle_request":
            return False
    elif type(item) is not FunctionType or "handle_request" not in item.__code__.co_names:
        return False
    return any(each is server or each is server.eio for each in references)


def _references(item: Any) -> list[Any]:
    """Runs no application code. An application that only emits through a server does not lead to its mount."""
    kind = type(item)
    if issubclass(kind, (*_HUBS, *_SERVERS, getattr(sys.modules.get("flask_socketio"), "SocketIO", ()))):
        return []
    if str(kind.__module__).startswith(f"{__package__}."):
        # A worker refers to every HTTP server of the process. Only its ASGI middleware is part of a route.
        return [getattr(item, "app", None)]
    if kind is FunctionType:
        named = [item.__globals__.get(name) for name in item.__code__.co_names]
        modules = [vars(each) for each in named if type(each) is ModuleType]
        named += [module.get(name) for module in modules for name in item.__code__.co_names]
        return [*named, *gc.get_referents(*item.__closure__ or ()), item.__defaults__]
    if issubclass(kind, type):
        # A route of Tornado has a class in place of a function.
        return [vars(base).get(name) for base in item.__mro__ for name in ("__call__", "post")]
    return gc.get_referents(item)


def _paths(server: Any) -> Iterator[str | None]:
    aiohttp_route = getattr(sys.modules.get("aiohttp.web"), "ResourceRoute", ())
    for item in gc.get_objects() + records.front:
        # `isinstance` would make lazy proxies load their targets.
        if issubclass(type(item), _WRAPPERS):
            if any(value is server for value in vars(item).values()):
                yield vars(item).get("engineio_path")
        elif type(item) is aiohttp_route and getattr(item.handler, "__self__", None) is server.eio:
            yield item.resource.canonical
