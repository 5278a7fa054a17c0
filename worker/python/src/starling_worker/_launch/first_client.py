"""Sends a handshake to an HTTP server of this process, to learn whether it leads to a mount that no search has found.

If it does, the Engine.IO server's hook reports a stock server, as it would at the first real client.
A lazy application also loads at this request.
"""

import contextlib
import socket
import threading
import time
from urllib.parse import quote

from .listeners import Address

DEFAULT_PATH = "socket.io"
_LOOPBACK = {"0.0.0.0": "127.0.0.1", "::": "::1"}
_PAUSE_SECONDS = 0.002
_TIMEOUT_SECONDS = 10


def send_soon(address: Address, path: str) -> threading.Thread:
    """Returns at once. The server is about to listen at `address`."""
    local = _LOOPBACK.get(address.host, address.host), address.port
    thread = threading.Thread(target=_send, args=(local, path), name="starling-worker", daemon=True)
    thread.start()
    return thread


def _send(address: tuple[str, int], path: str) -> None:
    request = f"GET /{quote(path.strip('/'))}/?EIO=4&transport=polling HTTP/1.0\r\nHost: localhost\r\n\r\n"
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    with contextlib.suppress(OSError):
        while time.monotonic() < deadline:
            with (
                contextlib.suppress(ConnectionRefusedError),
                socket.create_connection(address, _TIMEOUT_SECONDS) as stream,
            ):
                stream.sendall(request.encode())
                # A server logs an error if its client leaves during the response.
                while stream.recv(4096) and time.monotonic() < deadline:
                    pass
                return
            time.sleep(_PAUSE_SECONDS)
