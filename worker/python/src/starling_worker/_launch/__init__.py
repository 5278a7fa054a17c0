"""Observes an application from the start of Python, so that it keeps its addresses and needs no `use_starling`.

Invariant: this package imports its parent only in a process whose HTTP server starts beside a Socket.IO server, or
waits for one. The parent imports `ssl`, which gevent must patch first, and python-socketio, which may be missing.
"""

import functools
from importlib import import_module
from importlib.util import find_spec
from types import ModuleType


@functools.cache
def patch(module: ModuleType, hook: str) -> None:
    """Calls the function `hook` of this package, such as `loops.patch_uvicorn`, once for each imported module."""
    file, _, function = hook.partition(".")
    getattr(import_module(f"{__name__}.{file}"), function)(module)


def __getattr__(name: str) -> ModuleType:
    """For a module that is not loaded yet, `from . import name` would otherwise import the parent too."""
    if find_spec(f"{__name__}.{name}") is None:
        raise AttributeError(name)
    return import_module(f"{__name__}.{name}")
