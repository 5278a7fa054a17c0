"""The hooks in the servers of asyncio: Uvicorn, aiohttp and Tornado."""

import asyncio
import functools
import inspect
import logging
import socket
import sys
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

from . import gunicorn, records
from .listeners import Address, Reservation
from .placement import GIVEN_SOCKET, TLS, UNIX, Front, placement
from .wrapping import around, overridden, too_old

# The attribute of Uvicorn's configuration in which its parent process passes the requested address to the children.
_RESERVED = "_starling_reserved"
_HTTP2 = "the node does not support Uvicorn's option --http2"
_SHARED_PORT = "its processes each open the port with reuse_port"

_starting: ContextVar[Callable[[], Front] | None] = ContextVar("starling_starting", default=None)


def patch_uvicorn(uvicorn: Any) -> None:
    @around(uvicorn.Server, "startup")
    async def startup(original: Any, server: Any, *args: object, **named: object) -> None:
        if hasattr(server.config, _RESERVED) and not server.config.should_reload:
            records.processes = server.config.workers
        await _start(lambda: _uvicorn_front(server), original(server, *args, **named))

    @around(uvicorn.Server, "shutdown")
    async def shutdown(original: Any, server: object, *args: object, **named: object) -> None:
        await _drain(server)
        await original(server, *args, **named)

    @around(uvicorn.Config, "bind_socket")
    def bind_socket(original: Any, config: Any) -> object:
        if config.uds or config.fd is not None or config.is_ssl or not config.port:
            return original(config)
        is_ipv6 = ":" in (config.host or "")
        try:
            address = Address.resolve(socket.AF_INET6 if is_ipv6 else socket.AF_INET, config.host, config.port)
            address.check()
        except OSError:
            # Uvicorn gets the same error, and reports it.
            return original(config)
        setattr(config, _RESERVED, tuple(address))
        message = "Uvicorn running on http://%s:%d (Press CTRL+C to quit)"
        logging.getLogger("uvicorn.error").info(message, f"[{config.host}]" if is_ipv6 else config.host, config.port)
        listener = address.new_socket()
        listener.set_inheritable(True)
        return listener


def _uvicorn_front(server: Any) -> Front:
    config, methods = server.config, ("connection_made", "data_received")
    own_http = overridden(config.http_protocol_class, methods, ("uvicorn",))
    own_websocket = overridden(config.ws_protocol_class, methods, ("uvicorn", "websockets"))
    http2 = _HTTP2 if getattr(config, "http2", False) else None
    return Front("Uvicorn", server, config.loaded_app, http2 or own_http or own_websocket)


def patch_aiohttp(web_runner: Any) -> None:
    async def start(original: Any, site: Any) -> None:
        await _start(lambda: Front("aiohttp", site._runner, site._runner.server), original(site))
        if placement.has(site._runner) and hasattr(site, "_bound_port"):
            site._bound_port = site._port

    for kind in (web_runner.TCPSite, web_runner.UnixSite, web_runner.SockSite):
        around(kind, "start")(start)

    @around(web_runner.BaseRunner, "cleanup")
    async def cleanup(original: Any, runner: object) -> None:
        await _drain(runner)
        await original(runner)


def patch_tornado(httpserver: Any) -> None:
    def front_of(server: Any) -> Front:
        obstacle = TLS if server.ssl_options else overridden(server, ["handle_stream"], ("tornado",))
        return Front("Tornado", server, server.request_callback, obstacle)

    @around(httpserver.HTTPServer, "listen")
    def listen(original: Any, server: Any, *args: object, **named: object) -> None:
        given = inspect.signature(original).bind(server, *args, **named).arguments
        listener = _take(front_of(server), given.get("address"), given["port"], given)
        if listener is None:
            original(server, *args, **named)
            return
        listener.setblocking(False)
        add_sockets(server, [listener])

        async def link() -> None:
            was_placed = placement.has(server)
            await _link(rebinds=False)
            if was_placed and not placement.has(server):
                original(server, *args, **named)

        sys.modules["tornado.ioloop"].IOLoop.current().add_callback(link)

    add_sockets = httpserver.HTTPServer.add_sockets

    @around(httpserver.HTTPServer, "add_sockets")
    def _(original: Any, server: object, sockets: object) -> None:
        placement.leave(front_of(server), GIVEN_SOCKET)
        original(server, sockets)


async def _start(front: Callable[[], Front], starting: Any) -> None:
    """Uvicorn runs the startup hooks and listens in one method, so the place for the decision is the loop's."""
    loop_class: type = type(asyncio.get_running_loop())
    _patch_loop(loop_class)
    token = _starting.set(front)
    try:
        await starting
    finally:
        _starting.reset(token)


def _front_of(protocol_factory: object, options: dict[str, Any]) -> Front | None:
    describe = _starting.get()
    # Detect Uvicorn before 0.21, which passes a partial of its protocol class instead of a factory function.
    if describe and isinstance(protocol_factory, functools.partial) and "server_state" in protocol_factory.keywords:
        return describe()._replace(obstacle=too_old("Uvicorn", "0.21"))
    if not describe or getattr(protocol_factory, "__module__", None) not in ("uvicorn.server", "aiohttp.web_server"):
        return None
    return describe()._replace(obstacle=TLS) if options.get("ssl") else describe()


@functools.cache
def _patch_loop(loop_class: Any) -> None:
    @around(loop_class, "create_unix_server")
    def create_unix_server(original: Any, loop: object, protocol_factory: object, *args: Any, **named: Any) -> Any:
        if front := _front_of(protocol_factory, named):
            placement.leave(front, UNIX)
        return original(loop, protocol_factory, *args, **named)

    @around(loop_class, "create_server")
    async def _(
        original: Any, loop: Any, protocol_factory: Any, host: Any = None, port: Any = None, **named: Any
    ) -> Any:
        front = _front_of(protocol_factory, named)
        if front and named.get("sock") is not None:
            if _settle(front, named["sock"]):
                await _link()
        elif front and (listener := _take(front, host, port, named)):
            await _link(rebinds=False)
            if placement.has(front.server):
                return await original(loop, protocol_factory, sock=listener, backlog=named.get("backlog", 100))
            listener.close()
        return await original(loop, protocol_factory, host, port, **named)


def _take(front: Front, host: Any, port: Any, options: dict[str, Any]) -> socket.socket | None:
    hosts, reuse_port = [host] if isinstance(host, str | None) else host, bool(options.get("reuse_port"))
    if reuse_port and "multiprocessing" in sys.modules and sys.modules["multiprocessing"].parent_process():
        front = front._replace(obstacle=_SHARED_PORT)
    return placement.take(front, Address.resolve_all(options.get("family", 0), hosts, port or 0, reuse_port))


def _settle(front: Front, listener: Any) -> bool:
    if gunicorn.owns(listener):
        return gunicorn.settle(front)
    if address := getattr(getattr(front.server, "config", None), _RESERVED, None):
        return placement.settle_in_child(front, [Reservation(listener, Address(*address))])
    placement.leave(front, GIVEN_SOCKET if isinstance(listener.getsockname(), tuple) else UNIX)
    return False


async def _link(rebinds: bool = True) -> None:
    if linking := placement.link(rebinds):
        await linking


async def _drain(server: object) -> None:
    """As on a stock server, the disconnect handlers run before the application's shutdown hooks."""
    if drained := placement.drain(server):
        await asyncio.wrap_future(drained)
