"""The hooks in Gunicorn. Its parent process creates unbound sockets, and the workers bind them."""

import os
import socket
from importlib import import_module
from types import SimpleNamespace
from typing import Any

from . import control, listeners, records
from .listeners import Address, Reservation
from .placement import GIVEN_SOCKET, TLS, UNIX, Front, placement
from .wrapping import around, overridden

_LIBRARIES = ("gunicorn", "geventwebsocket")
# These workers start a server with hooks of its own.
_LOOP_WORKERS = {"uvicorn.workers", "uvicorn_worker._workers", "aiohttp.worker"}
# With these, a connection begins with something that the node does not read.
_PROTOCOLS = {"proxy_protocol": (False, "off"), "protocol": ("http",), "http2_cleartext": (False, "off")}

_reservations: dict[int, Reservation] = {}
_worker: Any = None
_is_settled = False


def patch(arbiter: Any) -> None:
    sock = import_module("gunicorn.sock")
    around(sock.TCPSocket, "set_options")(_reserve)
    for kind in (sock.TCPSocket, sock.TCP6Socket):
        around(kind, "__str__")(_describe)

    @around(import_module("gunicorn.workers.base").Worker, "init_process")
    def init_process(original: Any, worker: Any) -> None:
        global _worker
        _worker, records.processes = worker, worker.cfg.workers
        control.note_respawning_parent()
        if not _LOOP_WORKERS.intersection(kind.__module__ for kind in type(worker).__mro__):
            around(worker, "run")(_run)
        original(worker)

    @around(arbiter.Arbiter, "spawn_worker")
    def spawn_worker(original: Any, parent: Any) -> object:
        if parent.cfg.reuse_port and not parent.LISTENERS and not _obstacle(parent.cfg):
            parent.LISTENERS = sock.create_sockets(parent.cfg, parent.log)
        return original(parent)

    @around(sock, "create_sockets")
    def create_sockets(original: Any, config: Any, *args: object, **named: object) -> object:
        # With `reuse_port` each worker would create its own, and only one could get the private port.
        if created.sockets and created.pid != os.getpid() and not _obstacle(config):
            return created.sockets
        created.sockets, created.pid = original(config, *args, **named), os.getpid()
        return created.sockets

    created = SimpleNamespace(sockets=None, pid=0)


def owns(listener: Any) -> bool:
    return _worker is not None and listener.fileno() in [each.fileno() for each in _worker.sockets]


def settle(front: Front) -> bool:
    """Binds all sockets of this worker. Returns true if it must link now."""
    global _is_settled
    if _is_settled:
        return False
    _is_settled = True
    if not all(each.fileno() in _reservations for each in _worker.sockets):
        placement.leave(front, _obstacle(_worker.cfg) or GIVEN_SOCKET)
        return False
    # A worker of gevent has replaced the objects of the descriptors.
    own = [getattr(each, "sock", each) for each in _worker.sockets]
    return placement.settle_in_child(front, [_reservations[each.fileno()]._replace(listener=each) for each in own])


def _obstacle(config: Any) -> str | None:
    if config.is_ssl:
        return TLS
    for address in config.address:
        if not (isinstance(address, tuple) and address[1]):
            return UNIX if isinstance(address, str) else GIVEN_SOCKET
    changed = (name for name, plain in _PROTOCOLS.items() if getattr(config, name, plain[0]) not in plain)
    return next((f"the node does not support Gunicorn's setting {name}" for name in changed), None)


def _reserve(original: Any, wrapper: Any, listener: socket.socket, bound: bool = False) -> object:
    config = wrapper.conf
    _reservations.pop(listener.fileno(), None)
    # After SIGUSR2, a new parent inherits the private socket.
    if _obstacle(config) or (bound and not listeners.is_private(listener)):
        return original(wrapper, listener, bound)
    host, port = config.address[0] if bound else wrapper.cfg_addr
    address = Address.resolve(listener.family, host, port, config.reuse_port)
    address.check()
    needs_spare = config.uid != os.geteuid() and port < socket.IPPORT_RESERVED and not address.is_held_by_node()
    spare = address.bound_socket(config.reuse_port) if needs_spare else None
    _reservations[listener.fileno()] = Reservation(listener, address, config.backlog, spare)
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    listener.setblocking(False)
    listener.set_inheritable(True)
    return listener


def _describe(original: Any, wrapper: Any) -> object:
    if reservation := _reservations.get(wrapper.fileno()):
        host, port, *_ = reservation.address
        return f"http://[{host}]:{port}" if ":" in host else f"http://{host}:{port}"
    return original(wrapper)


def _run(original: Any) -> None:
    kind = type(_worker)
    obstacle = overridden(kind, ("handle", "handle_request", "accept"), _LIBRARIES)
    if not (hasattr(kind, "handle") and hasattr(kind, "handle_request")):
        obstacle = f"Starling does not support Gunicorn's {kind.__name__}"
    application = getattr(_worker, "asgi", None) or getattr(_worker, "wsgi", None)
    if settle(Front("Gunicorn", _worker, application, obstacle)):
        placement.link()
    original()
    if drained := placement.drain(_worker):
        drained.result()
