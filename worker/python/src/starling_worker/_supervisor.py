"""The connection to the supervisor, which names its port and a token in `STARLING_RUN`.

`node/src/app/supervisor/control.md` specifies the protocol.
"""

import contextlib
import functools
import json
import os
import signal
import socket
import threading
import time
from concurrent import futures
from importlib import metadata

from . import _signals
from ._base import forks
from ._base.errors import StarlingError
from ._handshake.site import Role
from ._launch import control, records
from ._wire.fields import Json
from ._worker import Worker

_REPORT_SECONDS = 1
# The revision of the control protocol that the worker announces. Without it, a supervisor of 0.8.0 omits the
# second number of `drain`.
_REVISION = 2
_SETTLE_SECONDS = 5
# An older handler may run for ever.
_HANDLER_SECONDS = 10
_POLL_SECONDS = 0.02


def is_supervised() -> bool:
    return bool(os.environ.get("STARLING_RUN"))


def attach(worker: Worker) -> None:
    """Blocks until the node has the application's settings. A process that gets no clients sends none."""
    supervisor: _Supervisor | None = None

    def announce() -> None:
        nonlocal supervisor
        if worker.site.role is Role.JOB or worker.site.awaits_address:
            return
        handles = [not worker.resumes and _signals.has_own_handler(each) for each in (signal.SIGTERM, signal.SIGINT)]
        announcement = {
            "settings": worker.profiler.settings(),
            "server": _library(),
            "adapter": worker.adapter.describe(),
            "plain": worker.adapter.is_plain and handles[0],
            "isolates": worker.adapter.isolates,
            "lingers": True,
            "processes": records.processes,
            "revision": _REVISION,
        }
        if supervisor is None:
            control.report_variables()
            if objection := worker.adapter.objection:
                control.object_to(objection)
            supervisor = _Supervisor(worker.id, announcement)
            worker.on_abandon = supervisor.leave
            forks.spawn(supervisor.serve, worker)
        supervisor.announce(announcement)
        supervisor.report_handlers(handles)
        supervisor.report_received(worker.adapter.received)
        supervisor.report_load(worker.load() if worker.profiler.lingers else None)
        if worker.adapter.room_reads.has_occurred:
            supervisor.report_room_read()

    announce()
    worker.on_update = announce


def _settle(worker: Worker) -> None:
    """Waits for the running handlers and for their output, and keeps the clients."""
    begun = time.monotonic()
    while worker.has_handlers(since=time.monotonic() - _HANDLER_SECONDS, until=begun):
        time.sleep(_POLL_SECONDS)
    futures.wait(worker.flush(), _SETTLE_SECONDS)
    worker.sockets.is_stopping = True


@functools.cache
def _library() -> str:
    with contextlib.suppress(metadata.PackageNotFoundError):
        return f"python-socketio {metadata.version('python-socketio')}"
    return "python-socketio"


class _Supervisor:
    def __init__(self, worker_id: str, announcement: Json) -> None:
        """Blocks until the supervisor has accepted the settings."""
        port, _, self._token = os.environ["STARLING_RUN"].partition(":")
        self._worker_id = worker_id
        self._announced: Json | None = None
        self._handles = [False, False]
        self._received = 0
        self._report_at = 0.0
        self._has_reported_read = False
        self._load: tuple[int, int] | None = None
        self._ended = threading.Event()
        try:
            self._stream = socket.create_connection(("127.0.0.1", int(port)), control.REPLY_SECONDS)
            self._lines = self._stream.makefile("rb")
            self.announce(announcement)
            reply = self._lines.readline(control.MAX_LINE).decode().strip()
        except (OSError, ValueError, OverflowError) as error:
            raise StarlingError("unreachable", f"cannot reach the supervisor in STARLING_RUN: {error}") from None
        control.exit_if_refused(reply)
        if reply != "accepted":
            self._stream.close()
            raise StarlingError("refused", f"Starling refused this process: {reply or 'it sent no reply'}")
        self._stream.settimeout(None)

    def announce(self, announcement: Json) -> None:
        if announcement != self._announced:
            self._announced = announcement
            self._send(json.dumps({"token": self._token, "worker": self._worker_id, **announcement}))

    def report_handlers(self, handles: list[bool]) -> None:
        """Reports whether the application handles SIGTERM and SIGINT, if that has changed."""
        if handles != self._handles:
            self._handles = handles
            self._send(f"handles {handles[0]:d} {handles[1]:d}")

    def report_received(self, total: int) -> None:
        if total > self._received and time.monotonic() >= self._report_at:
            self._send(f"received {total - self._received}")
            self._received, self._report_at = total, time.monotonic() + _REPORT_SECONDS

    def report_load(self, load: tuple[int, int] | None) -> None:
        """Reports the numbers of clients and routing keys to the supervisor if they have changed.

        `load` is None unless the worker is finishing its last clients after a reload or SIGTERM.
        """
        if load and load != self._load:
            self._send(f"lingering {load[0]} {load[1]}")
        self._load = load

    def report_room_read(self) -> None:
        if not self._has_reported_read:
            self._has_reported_read = True
            self._send("reads manager.rooms")

    def leave(self) -> None:
        """Returns when the supervisor no longer counts this process as a worker."""
        with contextlib.suppress(OSError):
            self._stream.shutdown(socket.SHUT_WR)
        self._ended.wait(control.REPLY_SECONDS)

    def serve(self, worker: Worker) -> None:
        """Executes the supervisor's commands. The connection stays open until the process ends."""
        with forks.private(self._stream), contextlib.suppress(OSError):
            while line := self._lines.readline(control.MAX_LINE).decode(errors="replace"):
                control.exit_if_refused(line.strip())
                match line.split():
                    case ["isolate", flag]:
                        worker.adapter.isolate(flag == "1")
                    case ["linger", flag]:
                        worker.profiler.lingers = flag == "1"
                    case ["settle", *_]:
                        _settle(worker)
                        self._send("settled")
                    case ["leaving", "0"]:
                        worker.sockets.is_stopping = False
                    case ["drain", *times] if times and all(each.isdecimal() for each in times[:2]):
                        worker.drain(*(min(int(each), 2**32 - 1) / 1000 for each in times[:2])).result()
                        self._send("drained")
        self._ended.set()

    def _send(self, line: str) -> None:
        # The supervisor has ended, and the process ends with it.
        with contextlib.suppress(OSError):
            self._stream.sendall(f"{line}\n".encode())
