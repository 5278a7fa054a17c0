"""Serves the readiness probe on the port that `STARLING_READY_PORT` names."""

import contextlib
import errno
import socket
import threading
import time
from collections.abc import Callable

from ._base.notices import Notices

_POLL_SECONDS = 0.25
_REQUEST_SECONDS = 2
_MAX_REQUEST = 8 << 10
_MAX_CLIENTS = 32


class Probe:
    """Runs on daemon threads, which do not keep the process alive."""

    def __init__(self, port: int, is_ready: Callable[[], bool], has_stopped: Callable[[], bool]) -> None:
        self._port = port
        self._is_ready = is_ready
        self._has_stopped = has_stopped
        self._clients = threading.Semaphore(_MAX_CLIENTS)

    def start(self) -> None:
        threading.Thread(target=self._run, name="starling-ready", daemon=True).start()

    def _run(self) -> None:
        """Of several processes in one pod, one has the port. Another takes it over when that one stops."""
        notices = Notices()
        while not self._has_stopped():
            try:
                self._listen()
            except (OSError, RuntimeError) as error:
                if getattr(error, "errno", None) != errno.EADDRINUSE:
                    notices.once(f"Cannot serve STARLING_READY_PORT {self._port}: {error}")
                time.sleep(_POLL_SECONDS)

    def _listen(self) -> None:
        dual = socket.has_dualstack_ipv6()
        family = socket.AF_INET6 if dual else socket.AF_INET
        with socket.create_server(("", self._port), family=family, dualstack_ipv6=dual) as listener:
            listener.settimeout(_POLL_SECONDS)
            while not self._has_stopped():
                with contextlib.suppress(TimeoutError):
                    stream, _ = listener.accept()
                    threading.Thread(target=self._reply, args=[stream], name="starling-ready", daemon=True).start()
                    self._clients.acquire()

    def _reply(self, stream: socket.socket) -> None:
        try:
            with stream, contextlib.suppress(OSError):
                stream.settimeout(_REQUEST_SECONDS)
                request = b""
                while b"\r\n\r\n" not in request and (data := stream.recv(_MAX_REQUEST - len(request))):
                    request += data
                status = b"200 OK" if self._is_ready() else b"503 Service Unavailable"
                stream.sendall(b"HTTP/1.1 %s\r\nContent-Length: 0\r\nConnection: close\r\n\r\n" % status)
        finally:
            self._clients.release()
