"""Finds where the application has mounted a server. The server itself has no reference to that."""

import asyncio
import gc
import logging
import sys
import sysconfig
import threading
from collections import deque
from collections.abc import Iterator
from types import CodeType, FrameType, FunctionType, MethodType, ModuleType
from typing import Any

import engineio
import socketio

from .._launch import records

_WRAPPERS = (engineio.ASGIApp, engineio.WSGIApp)
_SERVERS = (socketio.Server, socketio.AsyncServer)
# The types at which the heap search for a mounted Socket.IO server stops, because they refer to almost everything.
_HUBS = (ModuleType, CodeType, FrameType, logging.Logger, threading.Thread, asyncio.AbstractEventLoop, asyncio.Future)
_MAX_OBJECTS = 200_000
_MAX_REFERENCES = 10_000
_MAX_ATTRIBUTES = 100
_WRAPPER_DEPTH = 2
_LIBRARY_FOLDERS = tuple(map(sysconfig.get_path, ("stdlib", "purelib", "platlib")))


class Mounts:
    """Whether, and at which path, one search of the heap has found the Socket.IO server mounted."""

    def __init__(self, server: Any) -> None:
        paths = list(_paths(server))
        self.exist = bool(paths)
        # Ignore the root path, because a framework that mounts the server's app under a prefix removes that prefix.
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
        return _holds(_served_by(item), server)
    if type(item) is MethodType:
        depth = 1 if _passes_requests(item.__func__) else 0
        is_entry = depth > 0 or getattr(item.__func__, "__name__", None) == "handle_request"
        return is_entry and _holds([item.__self__], server, depth)
    if type(item) is FunctionType:
        return _passes_requests(item) and _holds(references, server, 0 if _is_of_library(item) else 1)
    # An object counts as mounting the server if a method such as `__call__` contains `self.sio.handle_request(...)`.
    return callable(item) and any(map(_passes_requests, _entry_points(type(item)))) and _holds([item], server, 1)


def _served_by(mount: object) -> list[object]:
    return [vars(mount).get(name) for name in ("engineio_server", "engineio_app")]


def _passes_requests(function: object) -> bool:
    return type(function) is FunctionType and "handle_request" in function.__code__.co_names


def _holds(items: list[Any], server: Any, depth: int = _WRAPPER_DEPTH) -> bool:
    """Whether one of the items is the server, or refers to it through at most `depth` levels of attributes."""
    if any(each is server or each is server.eio for each in items):
        return True
    return depth > 0 and any(_holds(_attributes(each), server, depth - 1) for each in items)


def _attributes(item: object) -> list[Any]:
    """The attribute values of an object that may wrap a server.

    Built-in types and the libraries' own servers and apps yield none.
    """
    if type(item).__module__ == "builtins" or issubclass(type(item), (type, *_HUBS, *_SERVERS, *_WRAPPERS)):
        return []
    parts = (list(each.values()) if type(each) is dict else [each] for each in gc.get_referents(item))
    return [value for part in parts for value in part][:_MAX_ATTRIBUTES]


def _entry_points(kind: type) -> list[Any]:
    """The methods of a class that a request can reach.

    This is needed because a Tornado route has a class, not a function.
    """
    names, found = ["__call__", "post"], []
    for name in names:
        for member in (vars(base)[name] for base in kind.__mro__ if name in vars(base)):
            found.append(member)
            if type(member) is FunctionType and not _is_of_library(member):
                names.extend(each for each in member.__code__.co_names if each not in names)
    return found


def _is_of_library(function: FunctionType) -> bool:
    return function.__code__.co_filename.startswith(_LIBRARY_FOLDERS)


def _references(item: Any) -> list[Any]:
    """The objects that the search for a mount follows from `item`, found without running application code.

    The search stops at Socket.IO servers, so that an application that only emits through one does not count as mounting
    it.
    """
    kind = type(item)
    if issubclass(kind, (*_HUBS, *_SERVERS, getattr(sys.modules.get("flask_socketio"), "SocketIO", ()))):
        return []
    if str(kind.__module__).startswith("starling_worker."):
        # Of this package's own objects, follow only the ASGI middleware's `app`. The others would give false routes,
        # because a worker refers to every HTTP server.
        return [getattr(item, "app", None)]
    if kind is FunctionType:
        named = [item.__globals__.get(name) for name in item.__code__.co_names]
        if not _is_of_library(item):
            # Also follow the modules that the function names, because it may import them when it runs.
            words = (*item.__code__.co_names, *item.__code__.co_consts)
            named += [sys.modules.get(word) for word in words if type(word) is str]
        modules = [vars(each) for each in named if type(each) is ModuleType]
        named += [module.get(name) for module in modules for name in item.__code__.co_names]
        return [*named, *gc.get_referents(*item.__closure__ or ()), item.__defaults__]
    if issubclass(kind, type):
        return _entry_points(item)
    return gc.get_referents(item)


def _paths(server: Any) -> Iterator[str | None]:
    aiohttp_route = getattr(sys.modules.get("aiohttp.web"), "ResourceRoute", ())
    for item in gc.get_objects() + records.front:
        # Avoid `isinstance`, which would make lazy proxies load their targets.
        if issubclass(type(item), _WRAPPERS):
            if _holds(_served_by(item), server):
                yield vars(item).get("engineio_path")
        elif type(item) is aiohttp_route and getattr(item.handler, "__self__", None) is server.eio:
            yield item.resource.canonical
