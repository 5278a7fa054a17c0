"""Lets the node take over a port on which a parent process of Gunicorn or Uvicorn would listen.

Such a parent runs no code of the application, so `starling_worker.pth` loads this module when Python starts.

Invariant: this module and `ports` import nothing else from the package, and no server that the process does not use.
"""

import copy
import functools
import importlib.util
import os
import sys
from collections.abc import Callable
from importlib.machinery import ModuleSpec
from typing import Any

from . import ports


def install() -> None:
    """Applies only to the supervisor's own child. Another process's server may be a private one."""
    if not ports.can_move() or ports.OWNER in os.environ or os.getpgid(os.getppid()) == os.getpgrp():
        return
    for name, patch in {"gunicorn.config": _patch_gunicorn, "uvicorn.config": _patch_uvicorn}.items():
        if name in sys.modules:
            patch(sys.modules[name])
        else:
            sys.meta_path.insert(0, _AfterImport(name, patch))


class _AfterImport:
    def __init__(self, name: str, patch: Callable[[Any], None]) -> None:
        self._patches = {name: patch}

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if (patch := self._patches.pop(name, None)) is None or (spec := importlib.util.find_spec(name)) is None:
            return None
        loader: Any = spec.loader
        execute = loader.exec_module

        def execute_and_patch(module: Any) -> None:
            execute(module)
            if module.__name__ == name:
                patch(module)

        loader.exec_module = execute_and_patch
        return spec


def _patch_gunicorn(module: Any) -> None:
    # Gunicorn reads the address again at SIGHUP, when it already listens.
    requested, move = module.Config.address.fget, functools.cache(ports.move)

    def address(config: Any) -> object:
        match requested(config):
            case [(host, port)] if not config.is_ssl:
                return [move(host, port) or (host, port)]
            case others:
                return others

    module.Config.address = property(address)


def _patch_uvicorn(module: Any) -> None:
    bind = module.Config.bind_socket

    def bind_socket(config: Any) -> object:
        if not (config.uds or config.fd or config.is_ssl) and (address := ports.move(config.host, config.port)):
            config = copy.copy(config)
            config.host, config.port = address
        return bind(config)

    module.Config.bind_socket = bind_socket
