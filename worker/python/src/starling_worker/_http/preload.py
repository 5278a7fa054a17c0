"""Installs the hooks of `_launch` when the interpreter starts, before the application's code runs.

Invariant: this module and `ports` import nothing else from the package, and no server that the process does not use.
"""

import contextlib
import importlib.util
import os
import sys
from importlib.machinery import ModuleSpec
from typing import Any

from . import ports

_REPLY_SECONDS = 5
_LAUNCH = "starling_worker._launch"
_LAUNCH_HOOKS = {
    "aiohttp.web_runner": "loops.patch_aiohttp",
    "dotenv.main": "variables.patch_dotenv",
    "eventlet": "wsgi.patch_eventlet",
    "eventlet.wsgi": "wsgi.patch_eventlet_wsgi",
    "flask_socketio": "libraries.patch_flask_socketio",
    "gevent.pywsgi": "wsgi.patch_gevent",
    "granian": "libraries.patch_granian",
    "gunicorn.arbiter": "gunicorn.patch",
    "hypercorn.asyncio": "libraries.patch_serve",
    "sanic": "libraries.patch_sanic",
    "socket": "probes.patch",
    "socketio": "libraries.patch_socketio",
    "tornado.httpserver": "loops.patch_tornado",
    "uvicorn": "loops.patch_uvicorn",
    "waitress": "libraries.patch_serve",
    "werkzeug.serving": "wsgi.patch_werkzeug",
    "wsgiref.simple_server": "libraries.patch_wsgiref",
}


def install() -> None:
    settings = os.environ.get("STARLING_RUN_SETTINGS", "").split(",")
    # Refuse a supervisor that is too old: only `starling start` of 0.7.0 or later passes the setting `placement`.
    if os.environ.get("STARLING_RUN") and "placement" not in settings:
        _after_import({"socketio": "control.refuse_supervisor"})
    elif ports.has_private():
        hooks_sockets = any(f"STARLING_RUN_{name}" in os.environ for name in ("OWN_PORT", "NODE_PORT", "CLUSTER"))
        _after_import({name: hook for name, hook in _LAUNCH_HOOKS.items() if hooks_sockets or name != "socket"})
        if "STARLING_RUN_CLUSTER" in os.environ and "needs_worker" in settings and ports.OWNER not in os.environ:
            _report_loaded()


def _after_import(hooks: dict[str, str]) -> None:
    sys.meta_path.insert(0, _AfterImport(hooks))
    for name in hooks.keys() & sys.modules.keys():
        _patch(sys.modules[name], hooks[name])


def _report_loaded() -> None:
    """The supervisor of a cluster cannot see from a process's variables that a .pth file has loaded these hooks."""
    import socket

    port, _, token = os.environ["STARLING_RUN"].partition(":")
    # A daemon can outlive the supervisor.
    with contextlib.suppress(OSError), socket.socket() as supervisor:
        supervisor.settimeout(_REPLY_SECONDS)
        supervisor.connect(("127.0.0.1", int(port)))
        supervisor.sendall(f'{{"token":"{token}","loaded":{os.getpid()}}}\n'.encode())
        supervisor.recv(64)


def _patch(module: Any, hook: str) -> None:
    """The application's import must not fail. A server without its hooks listens as a stock server."""
    try:
        _load_launch().patch(module, hook)
    except Exception as error:  # noqa: BLE001
        print(f"Starling does not support this version of {module.__name__}: {error!r}", file=sys.stderr)


def _load_launch() -> Any:
    """Loads `_launch` under its real name, but without its parent."""
    if _LAUNCH not in sys.modules:
        file = os.path.join(os.path.dirname(os.path.dirname(__file__)), "_launch", "__init__.py")
        spec: Any = importlib.util.spec_from_file_location(_LAUNCH, file)
        sys.modules[_LAUNCH] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(sys.modules[_LAUNCH])
    return sys.modules[_LAUNCH]


class _AfterImport:
    def __init__(self, hooks: dict[str, str]) -> None:
        self._hooks = dict(hooks)

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name in sys.modules or (hook := self._hooks.pop(name, None)) is None:
            return None
        try:
            spec = importlib.util.find_spec(name)
        finally:
            # The caller may only be testing whether the module exists.
            self._hooks[name] = hook
        if spec is None or spec.loader is None:
            return spec
        loader: Any = spec.loader
        execute = loader.exec_module

        def execute_and_patch(module: Any) -> None:
            execute(module)
            if module.__name__ == name:
                _patch(module, hook)

        # `warnings` skips frames with such a file name, so a warning names the importer as it would without this hook.
        execute_and_patch.__code__ = execute_and_patch.__code__.replace(co_filename="<starling importlib._bootstrap>")
        loader.exec_module = execute_and_patch
        return spec
