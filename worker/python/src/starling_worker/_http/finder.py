"""Finds the HTTP server in front of a Socket.IO server. It can start before or after `use_starling`."""

import contextlib
import functools
import gc
import inspect
import logging
import sys
from collections.abc import Iterator
from typing import Any, NamedTuple

from .._launch import records
from . import base, ports
from .aiohttp import Aiohttp
from .base import HttpServer
from .eventlet import Eventlet
from .gevent import Gevent
from .gunicorn import Gunicorn
from .mounts import route_to
from .tornado import Tornado
from .uvicorn import Uvicorn
from .werkzeug import Werkzeug

log = logging.getLogger("starling_worker")

_BY_ASYNC_MODE: dict[str, type[HttpServer]] = {"asgi": Uvicorn, "aiohttp": Aiohttp, "tornado": Tornado}
_BY_MODULE = {"gunicorn": Gunicorn, "gevent": Gevent, "eventlet": Eventlet, "uvicorn": Uvicorn}
_UNSUPPORTED = ("hypercorn", "daphne", "granian", "sanic", "waitress", "uwsgi", "cheroot", "wsgiref.simple_server")
_MAX_SERVERS = 64


class Found(NamedTuple):
    server: HttpServer
    listeners: list[Any]
    route: list[Any]
    """The objects from its application to the Socket.IO server. It is empty if there are no such references."""


class Finder:
    def __init__(self, sio: Any, http_port: int | None) -> None:
        self._sio = sio
        self._http_port = http_port
        self._routes: dict[HttpServer, list[Any] | None] = {}
        if sio.is_asyncio_based():
            self._kinds: list[Any] = [kind for mode, kind in _BY_ASYNC_MODE.items() if mode == sio.async_mode]
        else:
            self._kinds = [Werkzeug, *(kind for module, kind in _BY_MODULE.items() if module in sys.modules)]

    def start(self) -> None:
        kinds = {server_class: kind for kind in self._kinds if (server_class := _install(kind))}
        base.observers.append(self)
        for server in _instances(tuple(kinds)):
            self.add(next(kind for server_class, kind in kinds.items() if isinstance(server, server_class))(server))

    def stop(self) -> None:
        with contextlib.suppress(ValueError):
            base.observers.remove(self)

    def add(self, server: HttpServer) -> None:
        if type(server) in self._kinds:
            if len(self._routes) >= _MAX_SERVERS:
                self._routes = {each: route for each, route in self._routes.copy().items() if each.listeners()}
            self._routes[server] = None

    def follow(self, http_port: int) -> None:
        """Takes another port for that of the pages, and forgets the routes, which a later mount has changed."""
        self._http_port, self._routes = http_port, dict.fromkeys(self._routes.copy())

    def is_starting(self) -> bool:
        return any(server.is_starting() for server in self._routes.copy())

    def best(self) -> Found | None:
        """Of the servers that listen, prefers one that leads to Socket.IO, then that of the pages, then the nearest."""
        return max(self._listening(), key=lambda it: (bool(it.route), self.has_pages(it), -len(it.route)), default=None)

    def has_pages(self, found: Found) -> bool:
        # Another thread may just have closed the server.
        with contextlib.suppress(OSError):
            return self._http_port in ports.numbers(found.listeners)
        return False

    def pages_have_peer(self) -> bool:
        return any(map(self.has_pages, self._listening()))

    def _listening(self) -> Iterator[Found]:
        for server, route in self._routes.copy().items():
            if listeners := server.listeners():
                if route is None:
                    route = self._routes[server] = route_to(self._sio, server.application())
                yield Found(server, listeners, route)


def wrap(name: str, server: object) -> HttpServer | None:
    """Makes a server apply the header of `peer`. A socket stands for Eventlet's server, which may not exist yet."""
    kinds: list[Any] = [Werkzeug, *_BY_MODULE.values(), *_BY_ASYNC_MODE.values()]
    kind = next(each for each in kinds if each.name == name)
    server_class = _install(kind)
    if kind is Eventlet:
        server = next((each for each in _instances((server_class,)) if vars(each).get("socket") is server), None)
    return kind(server) if server_class and server is not None else None


def unsupported_name() -> str | None:
    """An HTTP server that the process has imported, and into which the worker cannot pass a connection."""
    return next((name.partition(".")[0] for name in _UNSUPPORTED if name in sys.modules), None)


@functools.cache
def _install(kind: Any) -> Any:
    try:
        return kind.install()
    except ImportError:
        return None
    except AttributeError as error:
        log.warning("This version of %s is not supported: %s", kind.name, error)
        return None


def _instances(classes: tuple[type, ...]) -> list[object]:
    """The callers count too, because `gc.freeze` hides objects, and is common before Gunicorn forks."""
    objects, frame = gc.get_objects() + records.front, inspect.currentframe()
    while frame := frame and frame.f_back:
        objects.append(frame.f_locals.get("self"))
    # `isinstance` would make lazy proxies load their targets.
    matching = {kind for kind in set(map(type, objects)) if any(each in classes for each in kind.__mro__)}
    return list({id(item): item for item in objects if type(item) in matching}.values())
