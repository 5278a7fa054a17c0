"""Closes the worker in the process that only watches files for Werkzeug's reloader.

That process has imported the application, and so has linked, before the reloader starts a child with the same code.
It would go on serving clients with the code from before each edit.
"""

import importlib
import logging
import sys
from collections.abc import Callable
from typing import Any

log = logging.getLogger("starling_worker")


def close_in_watcher(close: Callable[[], None]) -> Callable[[], None]:
    """Returns a function that cancels this."""
    closers = [close]
    if "werkzeug" not in sys.modules:
        return closers.clear
    try:
        loop = importlib.import_module("werkzeug._reloader").ReloaderLoop
        restart = loop.restart_with_reloader
    except (ImportError, AttributeError):
        log.warning("This version of Werkzeug is unknown: turn off its reloader, or clients may run old code")
        return closers.clear

    def close_and_restart(self: Any) -> Any:
        for each in closers.copy():
            log.info("This process only runs the reloader, so its child takes the clients")
            each()
        return restart(self)

    loop.restart_with_reloader = close_and_restart
    return closers.clear
