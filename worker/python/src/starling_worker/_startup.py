"""Creates and starts the worker of a server, for `use_starling` or in its place."""

import asyncio
import logging
import os
import socket
from collections.abc import Coroutine
from typing import Any

from . import _asyncio, _readiness, _supervisor, _threaded
from ._asyncio import AsyncStarling
from ._base.options import Options, clean_key, parse_seeds, port_option, switch_option
from ._handshake.application import Application
from ._threaded import Starling
from ._worker import Worker

log = logging.getLogger("starling_worker")

Started = Coroutine[Any, Any, AsyncStarling] | Starling

MAX_BUFFER = 256 << 20
_FIXED_OPTIONS = ("name", "standby", "max_buffer", "environ", "resume", "recover", "recovery_window", "serve_clients")

_workers: set[Worker] = set()


def default_name() -> str:
    return f"{socket.gethostname()}-{os.getpid()}"


def automatic_options() -> Options:
    return Options(
        parse_seeds(None),
        clean_key(None),
        default_name(),
        standby=False,
        max_buffer=MAX_BUFFER,
        environ={},
        resume=switch_option("STARLING_RESUME", None),
        recover=switch_option("STARLING_RECOVER", None),
        http_port=port_option("STARLING_HTTP_PORT"),
        supervised=True,
        require_guards=True,
        automatic=True,
    )


def worker_of(server: object) -> Worker | None:
    """The worker that this process runs for a server."""
    return next((each for each in [*_workers] if each.application.server is server and each.is_attached), None)


def start(application: Application, options: Options, timeout: float | None) -> Started:
    ready_port = port_option("STARLING_READY_PORT")
    worker = Worker(application, options, timeout)

    def announce(worker: Worker) -> None:
        _workers.add(worker)
        worker.stopped.add_done_callback(lambda _: _workers.discard(worker))
        if options.supervised:
            try:
                _supervisor.attach(worker)
            except BaseException:
                worker.abandon_start()
                raise
        if ready_port:
            _readiness.Probe(ready_port, worker.is_ready, worker.stopped.done).start()

    announce(worker)
    return _asyncio.start(worker) if application.server.is_asyncio_based() else _threaded.start(worker, announce)


def adopt(worker: Worker, options: Options) -> Started:
    """The result of a `use_starling` that comes after the start of the HTTP server, which has linked the worker."""
    defaults = automatic_options()
    if ignored := [name for name in _FIXED_OPTIONS if getattr(options, name) != getattr(defaults, name)]:
        log.warning("use_starling ignores %s: call it before the HTTP server listens", ", ".join(ignored))

    async def started() -> AsyncStarling:
        await asyncio.wrap_future(worker.started)
        return AsyncStarling(worker)

    return started() if worker.application.server.is_asyncio_based() else Starling(worker)
