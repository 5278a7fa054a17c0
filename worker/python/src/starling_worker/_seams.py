"""Connects a python-socketio server to the worker. This is the only module that modifies the server object."""

import logging
from collections.abc import Callable
from typing import Any

import socketio

from ._application import Application
from ._arrivals import Arrivals
from ._dispatch import Dispatcher
from ._emitter import Emitter
from ._errors import StarlingError
from ._handlers import Handlers
from ._jobs import Operations
from ._managers import AsyncManager, Manager
from ._sockets import Sockets
from ._timings import Timings

log = logging.getLogger("starling_worker")

_NO_INSTRUMENT = "instrument() does not work behind Starling: remove it, and use the nodes' Admin UI"


def install(
    application: Application,
    sockets: Sockets,
    emitter: Emitter,
    in_child: Callable[[], Operations],
    dispatcher: Dispatcher,
    arrivals: Arrivals,
    timings: Timings,
    on_test_client: Callable[[], None],
) -> Callable[[], None]:
    """Returns a function that restores the server. After a test client has attached, the server is a stock one."""
    server = application.server
    if isinstance(server.manager, (Manager, AsyncManager)):
        raise StarlingError("unsupported", "use_starling has already been called for this server")
    if hasattr(server.manager, "_timestamps"):
        # Its wrappers depend on the manager that is replaced here, and would fail for every client.
        raise StarlingError("unsupported", _NO_INSTRUMENT)
    if type(server.manager) not in (socketio.Manager, socketio.AsyncManager):
        log.warning(
            "Starling replaces the client manager %s. Jobs need starling_worker.Emitter, or the nodes' [bridge.redis]",
            type(server.manager).__name__,
        )

    async def send_packet(eio_sid: str, packet: Any) -> None:
        sockets.send_packet(eio_sid, packet)

    is_async = server.is_asyncio_based()
    # A link carries the default encoding. The node converts it for MessagePack clients.
    packet_class = socketio.packet.Packet if application.parser == "msgpack" else server.packet_class
    changes = [
        (server, "manager", (AsyncManager if is_async else Manager)(sockets, emitter, in_child)),
        (server, "instrument", lambda *_, **__: log.warning(_NO_INSTRUMENT)),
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
    _assign(changes)
    server.manager.set_server(server)
    own_send_packet = server._send_packet

    def initialize() -> None:
        """Flask-SocketIO's test client calls this after it has replaced `_send_packet`."""
        if is_async or server._send_packet is own_send_packet:
            return
        on_test_client()
        _assign([original for original in originals if original[1] not in ("manager", "_send_packet")])
        for name in ("on", "register_namespace"):
            vars(server).pop(name, None)
        server.manager = socketio.Manager()
        server.manager.set_server(server)

    server.manager.initialize = initialize
    return lambda: _assign(originals)


def forbid_late_connect_handlers(server: Any) -> None:
    """A namespace without a connect handler admits every client, so a late handler would let some of them past it."""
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
