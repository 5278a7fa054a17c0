"""Gunicorn's settings, with the hook from the README of the Python worker."""

import os
import sys

bind = f"127.0.0.1:{os.environ['PORT']}"
threads = 20
# The window of `starling.close()` and 6 s. A stock server keeps its WebSockets open for all of this time.
graceful_timeout = 11
control_socket_disable = True


def worker_exit(server: object, worker: object) -> None:
    if starling := getattr(sys.modules.get("app"), "starling", None):
        starling.close()
