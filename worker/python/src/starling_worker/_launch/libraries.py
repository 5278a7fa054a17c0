"""The hooks in python-socketio and Flask-SocketIO, and those that name an unsupported server."""

import contextlib
import os
import sys
import traceback
from importlib import import_module
from typing import Any

from . import early, first_client, records
from .placement import UNKNOWN_SERVER, Front, failure_of, placement
from .wrapping import around

# These import the application themselves.
_UNSUPPORTED = {"hypercorn": "Hypercorn", "daphne": "Daphne", "granian": "Granian", "waitress": "Waitress"}


def patch_socketio(socketio: Any) -> None:
    for kind in filter(None, (socketio.Server, getattr(socketio, "AsyncServer", None))):

        @around(kind, "__init__")
        def create(original: Any, server: object, /, *args: object, **named: object) -> None:
            original(server, *args, **named)
            try:
                records.servers[server] = None
            except TypeError as error:
                # The application's subclass has no hash.
                placement.decline(failure_of(error))
            if name := _unsupported_caller():
                placement.decline(f"Starling does not support {name}")
            elif "uwsgi" in sys.modules and _gets_probes_of_cluster():
                placement.decline("Starling does not support uWSGI")

    engineio = import_module("engineio")
    for kind in filter(None, (engineio.Server, getattr(engineio, "AsyncServer", None))):

        @around(kind, "_handle_connect")
        def connect(original: Any, eio: Any, /, *args: object, **named: object) -> object:
            if placement.admits_stock_client(eio):
                return original(eio, *args, **named)
            refusal = eio._bad_request("This server is becoming a worker of Starling. Connect again.")
            return import_module("asyncio").sleep(0, refusal) if eio.is_asyncio_based() else refusal

    for kind in filter(None, (getattr(engineio, name, None) for name in ("WSGIApp", "ASGIApp"))):

        @around(kind, "__init__")
        def mount(original: Any, app: object, /, *args: object, **named: object) -> None:
            original(app, *args, **named)
            records.paths.add(str(vars(app).get("engineio_path") or "").strip("/") or first_client.DEFAULT_PATH)
            placement.note_mount()

    # A release without these classes or methods is too old for a worker.
    with contextlib.suppress(AttributeError):
        early.patch_managers(socketio)


def patch_granian(granian: Any) -> None:
    """Reflex imports the application before it starts this server."""

    @around(granian.Granian, "serve")
    def serve(original: Any, /, *args: object, **named: object) -> object:
        if records.servers:
            placement.decline("Starling does not support Granian")
        return original(*args, **named)


def patch_sanic(sanic: Any) -> None:
    @around(sanic.Sanic, "prepare")
    def prepare(original: Any, /, *args: object, **named: object) -> object:
        if _gets_probes_of_cluster() and any(server.async_mode == "sanic" for server in records.servers):
            placement.decline("Starling does not support Sanic")
        return original(*args, **named)


def patch_serve(library: Any) -> None:
    """For Waitress and Hypercorn, if the application starts them from its own code."""
    name = _UNSUPPORTED[library.__name__.partition(".")[0]]

    @around(library, "serve")
    def serve(original: Any, app: object, *args: object, **named: object) -> object:
        placement.note_unsupported(Front(name, None, app, f"Starling does not support {name}"))
        return original(app, *args, **named)


def patch_wsgiref(simple_server: Any) -> None:
    """Django's `runserver` also uses this class."""

    @around(simple_server.WSGIServer, "set_app")
    def set_app(original: Any, server: object, application: object) -> None:
        placement.note_unsupported(Front("wsgiref", server, application, UNKNOWN_SERVER))
        original(server, application)


def patch_flask_socketio(flask_socketio: Any) -> None:
    allow_in_terminal(flask_socketio.SocketIO)


def allow_in_terminal(flask_socketio: Any) -> None:
    """Flask-SocketIO starts Werkzeug only if its input is a terminal, which the supervisor does not pass on."""
    # An old version has neither that check nor the option.
    if "allow_unsafe_werkzeug" not in import_module("flask_socketio").SocketIO.run.__code__.co_consts:
        return
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NONBLOCK))
    except OSError:
        return
    around(flask_socketio, "run")(lambda run, *args, **named: run(*args, **named | {"allow_unsafe_werkzeug": True}))


def _gets_probes_of_cluster() -> bool:
    """Whether a stock server of this process would reply to the readiness probe of an instance in a cluster."""
    return "STARLING_RUN_CLUSTER" in os.environ and "STARLING_RUN_NODE_PORT" not in os.environ


def _unsupported_caller() -> str | None:
    callers = (str(frame.f_globals.get("__name__")).partition(".")[0] for frame, _ in traceback.walk_stack(None))
    return next((_UNSUPPORTED[name] for name in callers if name in _UNSUPPORTED), None)
