"""Runs a python-socketio or Flask-SocketIO application behind a Starling cluster."""

from collections.abc import Coroutine, Mapping, Sequence
from ssl import SSLContext
from typing import Any, Protocol, overload

from . import _startup, _supervisor
from ._adapter.jobs import Emitter
from ._asyncio import AsyncStarling
from ._base.errors import StarlingError
from ._base.options import Options, clean_key, parse_seeds, port_option, switch_option
from ._events.statuses import StatusEvent
from ._handshake.application import Application
from ._http import preload as _preload
from ._launch.libraries import allow_in_terminal as _allow_in_terminal
from ._link import tls as _tls
from ._threaded import Starling
from ._wire.history import History, Joined, StoredEvent
from ._wire.presence import Count, Presence, PresentUser

__all__ = [
    "AsyncStarling",
    "Count",
    "Emitter",
    "History",
    "Joined",
    "Presence",
    "PresentUser",
    "Starling",
    "StarlingError",
    "StatusEvent",
    "StoredEvent",
    "use_starling",
]


class _AsyncServer(Protocol):
    async def close_room(self, room: Any) -> Any: ...


class _Server(Protocol):
    def close_room(self, room: Any) -> None: ...


@overload
def use_starling(
    sio: _AsyncServer,
    url: str | Sequence[str] | None = ...,
    *,
    key: str | bytes | None = ...,
    tls: SSLContext | None = ...,
    name: str | None = ...,
    standby: bool = ...,
    resume: bool | None = ...,
    recover: bool | None = ...,
    recovery_window: float = ...,
    serve_clients: bool | None = ...,
    path: str | None = ...,
    http_port: int | None = ...,
    require_guards: bool | None = ...,
    timeout: float | None = ...,
    max_buffer: int = ...,
    environ: Mapping[str, object] | None = ...,
) -> Coroutine[Any, Any, AsyncStarling]: ...


@overload
def use_starling(
    sio: _Server,
    url: str | Sequence[str] | None = ...,
    *,
    key: str | bytes | None = ...,
    tls: SSLContext | None = ...,
    name: str | None = ...,
    standby: bool = ...,
    resume: bool | None = ...,
    recover: bool | None = ...,
    recovery_window: float = ...,
    serve_clients: bool | None = ...,
    path: str | None = ...,
    http_port: int | None = ...,
    require_guards: bool | None = ...,
    timeout: float | None = ...,
    max_buffer: int = ...,
    environ: Mapping[str, object] | None = ...,
) -> Starling: ...


def use_starling(
    sio: _AsyncServer | _Server,
    url: str | Sequence[str] | None = None,
    *,
    key: str | bytes | None = None,
    tls: SSLContext | None = None,
    name: str | None = None,
    standby: bool = False,
    resume: bool | None = None,
    recover: bool | None = None,
    recovery_window: float = 120,
    serve_clients: bool | None = None,
    path: str | None = None,
    http_port: int | None = None,
    require_guards: bool | None = None,
    timeout: float | None = None,
    max_buffer: int = _startup.MAX_BUFFER,
    environ: Mapping[str, object] | None = None,
) -> Coroutine[Any, Any, AsyncStarling] | Starling:
    """Links a server to every node of a cluster. Clients arrive at once, so register the handlers first.

    Registering a connect handler later, for a namespace that already admits clients, raises `StarlingError`.
    Under `starling start` it links to that instance's node, and `url`, `key` and `tls` are ignored.

    Args:
        sio: A `socketio.Server`, a `flask_socketio.SocketIO`, or a `socketio.AsyncServer` (await the result).
        url: The admin address of any node, such as `http://127.0.0.1:3001`, or several as a list or separated by
            commas. The default is `STARLING_URL`.
        key: An admin key with the role `worker`. The default is `STARLING_KEY`.
        tls: The context for an `https` url. The default trusts the system's authorities.
        name: The worker's name in the cluster's status. The default is the host name and the process id.
        standby: Receive connections only while no other worker is available.
        resume: Connections outlive this worker: another one continues them with the same id, rooms and session.
            The default is `STARLING_RESUME`.
        recover: A client that reconnects gets its id, rooms and session back, and the events that it has missed. Every
            event without an ack then has one more argument. The default is `STARLING_RECOVER`.
        recovery_window: For how many seconds after a disconnect a client can recover.
        serve_clients: Whether this worker gets clients. By default a server without handlers gets none, once the
            cluster has had a worker with handlers.
        path: The path at which clients reach this server. The nodes refuse a worker whose path differs from the
            others'. Behind separate nodes, set it with Sanic, Tornado or a framework's mount prefix.
        http_port: The port of this process's pages, for nodes with `workers.serve_http`. The default is
            `STARLING_HTTP_PORT`.
        require_guards: Refuse a client whose handshake cannot pass through the HTTP server and its middleware,
            because that redirects it or does not run. By default only a worker that is meant to run without an
            HTTP server admits such a client. `False` always admits it, with a warning.
        timeout: How many seconds to wait for the first link. By default there is no limit.
        max_buffer: How many bytes of output may wait for one node before the worker ends that link.
        environ: Further entries for the environ of every connection.

    Raises:
        StarlingError: The node refused the link or was unreachable, or the server is not supported.
    """
    name = name or _startup.default_name()
    supervised = _supervisor.is_supervised()
    if supervised:
        url = key = tls = None
    seeds = parse_seeds(url)
    options = Options(
        seeds,
        clean_key(key, seeds[0]),
        name,
        standby,
        max_buffer,
        environ or {},
        switch_option("STARLING_RESUME", resume),
        serve_clients,
        tls=_tls.context_for(seeds[0], tls),
        http_port=port_option("STARLING_HTTP_PORT", http_port),
        recover=switch_option("STARLING_RECOVER", recover),
        recovery_window=recovery_window,
        supervised=supervised,
        require_guards=require_guards,
    )
    if (linked := _startup.worker_of(getattr(sio, "server", sio))) and linked.is_automatic:
        return _startup.adopt(linked, options)
    application = Application.inspect(sio, path)
    if supervised and sio is not application.server:
        _allow_in_terminal(sio)
    return _startup.start(application, options, timeout)


# Python reads no .pth file for a package in PYTHONPATH.
_preload.install()
