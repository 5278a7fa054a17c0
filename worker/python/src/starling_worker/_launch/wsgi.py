"""The hooks in the WSGI servers of Werkzeug, gevent and Eventlet."""

import inspect
import os
import socket
import traceback
from typing import Any

from . import gunicorn, listeners
from .listeners import Address, Reservation
from .placement import GIVEN_SOCKET, TLS, UNIX, Front, placement
from .wrapping import around, overridden, too_old, version_of

# The addresses passed to `eventlet.listen`, by process and descriptor.
_requested: dict[tuple[int, int], Address] = {}


def patch_werkzeug(serving: Any) -> None:
    @around(serving.BaseWSGIServer, "__init__")
    def create(original: Any, server: Any, *args: object, **named: object) -> None:
        given = inspect.signature(original).bind(server, *args, **named).arguments
        server._starling_arguments = given
        original(server, *args, **named)
        if listeners.is_private(server.socket):
            address = _werkzeug_address(server)
            server.server_address, server.port = (address.host, address.port), address.port

    @around(serving.BaseWSGIServer, "server_bind")
    def server_bind(original: Any, server: Any) -> None:
        if server.address_family == socket.AF_UNIX:
            placement.leave(_werkzeug_front(server), UNIX)
        elif listener := placement.take(_werkzeug_front(server), [_werkzeug_address(server)]):
            server.socket.close()
            server.socket, (server.server_name, server.server_port) = listener, server.server_address[:2]
            return
        original(server)

    def serve(original: Any, server: Any, *args: object, **named: object) -> None:
        if not vars(server).get("_starling_has_served"):
            server._starling_has_served = True
            _before_werkzeug_serves(server)
        original(server, *args, **named)

    for method in ("serve_forever", "handle_request"):
        around(serving.BaseWSGIServer, method)(serve)


def _before_werkzeug_serves(server: Any) -> None:
    """The parent process of a reloader only binds, and its child only serves."""
    front = _werkzeug_front(server)
    if listeners.is_private(server.socket):
        if placement.has(server) or placement.settle(front, [Reservation(server.socket, _werkzeug_address(server))]):
            placement.link()
    elif server._starling_arguments.get("fd") is not None:
        # Before Werkzeug 2.2.3, `run_simple` opens the socket before it creates the server.
        is_old = "WERKZEUG_SERVER_FD" in os.environ and version_of("Werkzeug") < (2, 2, 3)
        placement.leave(front, too_old("Werkzeug", "2.2.3") if is_old else GIVEN_SOCKET)


def _werkzeug_address(server: Any) -> Address:
    given = server._starling_arguments
    return Address.resolve(server.address_family, given["host"], given["port"])


def _werkzeug_front(server: Any) -> Front:
    given, libraries = server._starling_arguments, ("werkzeug", "socketserver")
    obstacle = overridden(server, ("verify_request", "get_request"), libraries)
    obstacle = obstacle or overridden(server.RequestHandlerClass, ("setup", "handle", "run_wsgi"), libraries)
    if server.multiprocess:
        obstacle = "Werkzeug forks for each request"
    # A server of `make_server` often runs in a thread, and the child of a reloader would not know its private port.
    callers = (frame for frame, _ in traceback.walk_stack(inspect.currentframe()))
    can_wait = any(each.f_code.co_name == "run_simple" and not each.f_locals.get("use_reloader") for each in callers)
    return Front("Werkzeug", server, given["app"], TLS if given.get("ssl_context") else obstacle, can_wait)


def patch_gevent(pywsgi: Any) -> None:
    @around(pywsgi.WSGIServer, "init_socket")
    def init_socket(original: Any, server: Any) -> None:
        libraries = ("gevent", "geventwebsocket")
        obstacle = TLS if server.ssl_enabled else overridden(server, ("handle", "do_read"), libraries)
        obstacle = obstacle or overridden(server.handler_class, ["handle"], libraries)
        front = Front("gevent", server, server.application, obstacle)
        if not isinstance(server.address, tuple):
            placement.leave(front, UNIX)
        elif not hasattr(server, "socket"):
            if listener := placement.take(front, [Address.resolve(server.family, *server.address[:2])]):
                listener.setblocking(False)
                server.socket = listener
        elif placement.has(server) or gunicorn.owns(server.socket):
            pass
        elif listeners.is_private(server.socket):
            # The parent process has opened the socket.
            placement.settle(front, [Reservation(server.socket, Address.resolve(server.family, *server.address[:2]))])
        else:
            placement.leave(front, GIVEN_SOCKET)
        original(server)

    @around(pywsgi.WSGIServer, "start")
    def start(original: Any, server: Any) -> None:
        server.init_socket()
        if placement.has(server):
            placement.link()
        original(server)


def patch_eventlet(eventlet: Any) -> None:
    """An application first listens, and only then shows what it serves there."""

    @around(eventlet, "listen")
    def listen(original: Any, addr: Any, family: int = socket.AF_INET, *args: object, **named: object) -> object:
        if not isinstance(addr, tuple):
            return original(addr, family, *args, **named)
        address = Address.resolve(family, addr[0], addr[1], named.get("reuse_port") is not False)
        if address.is_held_by_node():
            listener = eventlet.greenio.GreenSocket(family)
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        else:
            listener = original(addr, family, *args, **named)
        _requested[os.getpid(), listener.fileno()] = address
        return listener


def patch_eventlet_wsgi(wsgi: Any) -> None:
    @around(wsgi, "server")
    def serve(original: Any, sock: Any, site: object, *args: object, **named: object) -> None:
        own_protocol = overridden(named.get("protocol"), ("setup", "handle"), ("eventlet",))
        front = Front("Eventlet", sock, site, TLS if hasattr(sock, "do_handshake") else own_protocol)
        address = _requested.pop((os.getpid(), sock.fileno()), None)
        if address is None:
            placement.leave(front, UNIX if sock.family == socket.AF_UNIX else GIVEN_SOCKET)
        elif not sock.getsockname()[1]:
            placement.settle(front, [Reservation(sock, address)])
        elif placement.wants(front, [address]):
            # The bound socket makes way for the node's.
            with address.new_socket() as unbound:
                os.dup2(unbound.fileno(), sock.fileno(), inheritable=False)
            placement.settle(front, [Reservation(sock, address)])
        if placement.has(sock):
            placement.link()
        original(sock, site, *args, **named)
