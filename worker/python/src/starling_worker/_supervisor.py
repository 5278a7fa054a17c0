"""The connection to `starling run`, which names its port and a token in `STARLING_RUN`.

The worker sends its settings as lines of JSON, and the supervisor replies `accepted` once the node has adopted them.
Before it signals the process, the supervisor sends `drain MILLISECONDS` and waits for `drained`.
"""

import contextlib
import json
import os
import socket
from collections.abc import Callable

from . import _forks
from ._errors import StarlingError
from ._site import Role
from ._wire import Json
from ._worker import Worker

_REPLY_SECONDS = 30
_MAX_LINE = 4 << 10


def is_supervised() -> bool:
    return bool(os.environ.get("STARLING_RUN"))


def attach(worker: Worker) -> None:
    """Blocks until the node has the application's settings. A process that gets no clients sends none."""
    supervisor: _Supervisor | None = None

    def announce() -> None:
        nonlocal supervisor
        if worker.site.role is Role.JOB:
            return
        if supervisor is None:
            supervisor = _Supervisor(worker.id, worker.profiler.settings())
            _forks.spawn(supervisor.serve, lambda window: worker.drain(window).result())
        supervisor.send_settings(worker.profiler.settings())

    announce()
    worker.on_update = announce


class _Supervisor:
    def __init__(self, worker_id: str, settings: Json) -> None:
        """Blocks until the supervisor has accepted the settings."""
        port, _, self._token = os.environ["STARLING_RUN"].partition(":")
        self._worker_id = worker_id
        self._settings: Json | None = None
        try:
            self._stream = socket.create_connection(("127.0.0.1", int(port)), _REPLY_SECONDS)
            self._lines = self._stream.makefile("rb")
            self.send_settings(settings)
            reply = self._lines.readline(_MAX_LINE).decode().strip()
        except (OSError, ValueError, OverflowError) as error:
            raise StarlingError("unreachable", f"cannot reach the supervisor in STARLING_RUN: {error}") from None
        if reply != "accepted":
            self._stream.close()
            raise StarlingError("refused", f"`starling run` refused this process: {reply or 'it sent no reply'}")
        self._stream.settimeout(None)

    def send_settings(self, settings: Json) -> None:
        if settings != self._settings:
            self._settings = settings
            self._send(json.dumps({"token": self._token, "worker": self._worker_id, "settings": settings}))

    def serve(self, drain: Callable[[float], None]) -> None:
        """Calls `drain` with the window in seconds. The connection stays open until the process ends."""
        with _forks.private(self._stream), contextlib.suppress(OSError):
            while line := self._lines.readline(_MAX_LINE):
                command, _, milliseconds = line.strip().partition(b" ")
                if command == b"drain" and milliseconds.isdigit():
                    drain(min(int(milliseconds), 2**32 - 1) / 1000)
                    self._send("drained")

    def _send(self, line: str) -> None:
        # The supervisor has ended, and the process ends with it.
        with contextlib.suppress(OSError):
            self._stream.sendall(f"{line}\n".encode())
