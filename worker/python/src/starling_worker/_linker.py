"""Inspects and links the Socket.IO server behind an HTTP server, for the hooks of `_launch`."""

import asyncio
import contextlib
import gc
import logging
import os
import socket
import time
from collections.abc import Coroutine, Iterable, Iterator
from concurrent.futures import Future
from typing import Any, NamedTuple

from socketio import PubSubManager
from socketio.async_pubsub_manager import AsyncPubSubManager

from . import _startup
from ._adapter import adapter
from ._base import forks
from ._base.errors import StarlingError
from ._handshake.application import Application, check_monkey_patching
from ._http.base import HttpServer
from ._http.finder import Found
from ._http.mounts import Mounts, route_to
from ._launch import control, first_client, records
from ._launch.listeners import Address
from ._launch.wrapping import overridden
from ._session.disconnects import has_reasons

log = logging.getLogger("starling_worker")

_ASYNC_MODES = {"Uvicorn": "asgi", "aiohttp": "aiohttp", "Tornado": "tornado"}
_LIBRARIES = ("socketio", "engineio")
_ACCEPT_PAUSE_SECONDS = 0.1


class Target(NamedTuple):
    server: Any
    route: list[Any]
    obstacle: str | None = None
    """Why this Socket.IO server cannot be a worker, or None if it can."""
    further: str | None = None
    """Set if the HTTP server also routes to other Socket.IO servers, which run without Starling.

    It is `shared` if each has a message queue or is named by `--local-server`, and otherwise `local`.
    """
    others: tuple[Any, ...] = ()
    """All Socket.IO servers of the HTTP server except `server`, even if `use_starling` has selected `server`."""


def find(http_server: str, application: object) -> Target | None:
    """The Socket.IO server to which a web application routes. Among several, every process chooses the same one."""
    targets = [Target(server, route) for server in [*records.servers] if (route := route_to(server, application))]
    targets = [each for each in targets if not any(_hides(other, each) for other in targets)]
    chosen = [each for each in targets if _startup.worker_of(each.server)] or targets
    if not chosen:
        return None
    first, *others = sorted(chosen, key=_rank)
    further = ("local" if any(_needs_worker(each.server) for each in others) else "shared") if others else None
    first = first._replace(further=further, others=tuple(each.server for each in targets if each is not first))
    try:
        return first._replace(obstacle=_obstacle(http_server, first.server))
    except StarlingError as error:
        return first._replace(obstacle=str(error))


def check_side_servers(servers: Iterable[Any]) -> None:
    """Reports each additional Socket.IO server to the supervisor, if the application has several processes.

    Exits if that server's rooms would be split between the processes, unless the supervisor tolerates that.
    """
    for server in servers if control.has_peers() else ():
        if not Mounts(server).exist:
            continue
        path = _path_of(server)
        control.report_further_server(path)
        if control.shares_with_peers() and _needs_worker(server):
            control.object_to(
                f"it has several Socket.IO servers, and the rooms of that at {path} would be split between processes: "
                f"make it a namespace, give it a message queue, or accept that with --local-server {path}"
            )


def _needs_worker(server: Any) -> bool:
    """Whether a server's rooms would be split between processes unless it becomes a worker.

    That is so if it has no message queue, and `--local-server` does not allow the split.
    """
    if isinstance(server.manager, (PubSubManager, AsyncPubSubManager)):
        return False
    # Check the variable first, because finding the path searches the heap.
    return not (os.environ.get("STARLING_RUN_LOCAL_SERVERS") and control.is_declared_local(_path_of(server)))


def _path_of(server: Any) -> str:
    return "/" + (Mounts(server).path or first_client.DEFAULT_PATH).strip("/")


def _rank(target: Target) -> tuple[bool, bool, str]:
    """The sort key for choosing among Socket.IO servers: first those that need a worker, then that on the default path.

    Under aiohttp and Tornado the path is not known here, so it counts as empty.
    """
    path = str(getattr(target.route[-1], "engineio_path", None) or "").strip("/")
    return not _needs_worker(target.server), path != first_client.DEFAULT_PATH, path


def hidden_paths(http_server: object) -> set[str]:
    """The paths of the mounted Socket.IO servers to which no HTTP server of this one's class visibly leads."""
    others = [each for each in gc.get_objects() if type(each) is type(http_server) and each is not http_server]
    mounts = (Mounts(server) for server in [*records.servers] if not route_to(server, others))
    return {each.path or first_client.DEFAULT_PATH for each in mounts if each.exist}


def can_wait(http_server: str) -> bool:
    """Whether a thread can watch an HTTP server. A process that already has a worker may be a job."""
    try:
        check_monkey_patching(http_server.lower())
    except StarlingError:
        return False
    return not any(map(_startup.worker_of, [*records.servers]))


def link(target: Target, late_port: int | None) -> Coroutine[Any, Any, object] | None:
    """Does nothing if the application has called `use_starling`. `late_port` is that of a server that already runs."""
    if worker := _startup.worker_of(target.server):
        worker.site.search_mounts()
        if late_port:
            worker.site.follow(late_port)
        return None
    if target.further:
        log.warning(
            "The node serves the Socket.IO server at %s. The further ones stay stock servers, which share rooms "
            "through their own client managers, and whose polling clients need sticky sessions",
            _path_of(target.server),
        )
    application = Application.inspect(target.server)
    if flask_app := getattr(target.route[-1], "flask_app", None):
        application.environ["flask.app"] = flask_app
    started = _startup.start(application, _startup.automatic_options(), None)
    return started if isinstance(started, Coroutine) else None


def drain(server: object) -> "Future[None] | None":
    worker = _startup.worker_of(server)
    return worker.drain(0) if worker and (worker.is_automatic or worker.sockets.is_stopping) else None


@contextlib.contextmanager
def unlinking(addresses: list[Address]) -> Iterator[None]:
    """Makes the servers stock ones. After the block, this process listens at `addresses` in the node's place."""
    workers = {worker: worker.site.destination() for each in [*records.servers] if (worker := _startup.worker_of(each))}
    for worker in workers:
        worker.abandon()
    yield
    for worker, found in workers.items():
        if isinstance(found, Found):
            is_async = worker.application.server.is_asyncio_based()
            for address in addresses:
                listen(found.server, address, asyncio.get_running_loop() if is_async else None)


def _hides(outer: Target, inner: Target) -> bool:
    """A second `init_app` of Flask-SocketIO mounts a new server in front of the first one."""
    mount = outer.route[-1]
    has_same_path = getattr(mount, "engineio_path", 0) == getattr(inner.route[-1], "engineio_path", None)
    return has_same_path and any(each is mount for each in inner.route[:-1])


def _obstacle(http_server: str, server: Any) -> str | None:
    mode = _ASYNC_MODES.get(http_server)
    if server.async_mode != mode if server.is_asyncio_based() else mode not in (None, "asgi"):
        return f"Starling does not support async_mode {server.async_mode!r} on {http_server}"
    if _startup.worker_of(server):
        return None
    Application.inspect(server)
    check_monkey_patching(http_server.lower())
    own_handshake = overridden(server.eio, ("_handle_connect", "generate_id", "send", "send_packet"), _LIBRARIES)
    own_output = overridden(server, ("_send_packet", "_send_eio_packet"), _LIBRARIES)
    return own_handshake or own_output or adapter.obstacle(server.manager) or _obstacle_in_version(server)


def _obstacle_in_version(server: Any) -> str | None:
    """Why a server with python-socketio before 5.12 is not made a worker.

    None if it is newer, or a worker is required.
    """
    if has_reasons(server) or control.needs_worker():
        return None
    flag = "--workers 2" if adapter.name_of(server.manager) else "--adapter replace"
    return (
        f"it has a python-socketio before 5.12, and becomes a worker only if a flag such as {flag}, or a cluster, "
        "needs one"
    )


def listen(server: HttpServer, address: Address, loop: asyncio.AbstractEventLoop | None) -> None:
    """The HTTP server already runs on its private port, so a thread passes it the connections of its own address."""
    address.reclaim()
    listener = address.bound_socket(address.reuse_port)
    listener.listen(socket.SOMAXCONN)

    def pass_on(stream: socket.socket, peer: Any) -> None:
        if server.listeners():
            server.accept(stream, peer[0])
        else:
            stream.close()

    def accept() -> None:
        with forks.private(listener):
            while True:
                try:
                    accepted = listener.accept()
                except OSError:
                    # The process has no free descriptor, or the visitor has gone.
                    time.sleep(_ACCEPT_PAUSE_SECONDS)
                    continue
                if loop:
                    loop.call_soon_threadsafe(pass_on, *accepted)
                else:
                    pass_on(*accepted)

    forks.spawn(accept)
