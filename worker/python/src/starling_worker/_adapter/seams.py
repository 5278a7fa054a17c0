"""Connects a python-socketio server to the worker. This is the only module that modifies the server object."""

import logging
from collections.abc import Callable
from typing import Any

import socketio

from .._base.errors import StarlingError
from .._events.dispatch import Dispatcher
from .._events.handlers import Handlers
from .._events.timings import Timings
from .._handshake.application import NO_INSTRUMENT, Application
from .._handshake.arrivals import Arrivals
from .._wire.dates import packet_class_for
from .adapter import Adapter
from .managers import AsyncManager, Manager, Parts

log = logging.getLogger("starling_worker")


def install(
    application: Application,
    adapter: Adapter,
    parts: Parts,
    dispatcher: Dispatcher,
    arrivals: Arrivals,
    timings: Timings,
    on_test_client: Callable[[], None],
) -> Callable[[], None]:
    """Patches the server to use the worker, and returns a function that undoes this.

    If Flask-SocketIO's test client attaches to the server later, `on_test_client` is called and the patches are undone.
    """
    server, sockets = application.server, parts.sockets
    if isinstance(server.manager, (Manager, AsyncManager)):
        raise StarlingError("unsupported", "use_starling has already been called for this server")

    async def send_packet(eio_sid: str, packet: Any) -> None:
        sockets.send_packet(eio_sid, packet)

    is_async = server.is_asyncio_based()
    # A link carries the default encoding. The node converts it for MessagePack clients.
    packet_class = packet_class_for(server.packet_class) if application.parser == "msgpack" else server.packet_class
    changes = [
        *adapter.changes(parts),
        (server, "instrument", lambda *_, **__: log.warning(NO_INSTRUMENT)),
        (server, "packet_class", packet_class),
        (server, "_send_packet", send_packet if is_async else sockets.send_packet),
        (server, "_trigger_event", timings.trigger_event_async if is_async else timings.trigger_event),
        (server.eio, "generate_id", dispatcher.steps.generate_id),
        (server.eio, "_handle_connect", arrivals.handle_connect_async if is_async else arrivals.handle_connect),
        (server.eio, "_cors_headers", arrivals.cors_headers),
        (server.eio, "_cors_allowed_origins", arrivals.cors_allowed_origins),
        (server, "start_background_task", Handlers(server, sockets, dispatcher.endings).start_background_task),
    ]
    originals = [(owner, name, getattr(owner, name)) for owner, name, _ in changes]
    try:
        _assign(changes)
    except Exception:
        _assign([(owner, name, value) for owner, name, value in originals if getattr(owner, name) != value])
        raise
    own_send_packet, initialize_manager = server._send_packet, server.manager.initialize

    def initialize() -> None:
        """Flask-SocketIO's test client calls this after it has replaced `_send_packet`."""
        if is_async or server._send_packet is own_send_packet:
            initialize_manager()
            return
        on_test_client()
        test_send_packet = server._send_packet
        restore()
        server._send_packet = test_send_packet
        server.manager = socketio.Manager()
        server.manager.set_server(server)

    def restore() -> None:
        vars(server.manager).pop("initialize", None)
        for name in ("on", "register_namespace"):
            vars(server).pop(name, None)
        _assign(originals)

    server.manager.initialize = initialize
    return restore


def forbid_late_connect_handlers(server: Any) -> None:
    """Makes it an error to register a connect handler for a namespace that already admits clients.

    Clients may have connected there without passing that handler.
    """
    served = {*server.handlers, *server.namespace_handlers, *server.namespaces}
    serves_all = server.namespaces == "*"
    on, register_namespace = server.on, server.register_namespace

    def check(namespace: str) -> None:
        if serves_all or namespace == "*" or namespace in served:
            problem = f"clients can already connect to {namespace} without this connect handler"
            raise StarlingError("unsupported", f"{problem}: register it before use_starling")

    def checked_on(event: str, handler: object = None, namespace: str | None = None) -> object:
        if event == "connect":
            check(namespace or "/")
        return on(event, handler, namespace)

    def checked_register_namespace(namespace_handler: Any) -> None:
        if hasattr(namespace_handler, "on_connect"):
            check(namespace_handler.namespace)
        register_namespace(namespace_handler)

    server.on, server.register_namespace = checked_on, checked_register_namespace


def _assign(changes: list[tuple[Any, str, Any]]) -> None:
    for owner, name, value in changes:
        setattr(owner, name, value)
