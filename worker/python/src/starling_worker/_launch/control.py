"""The supervisor's settings, and the requests to its control port."""

import contextlib
import errno
import json
import os
import socket
import sys
from typing import NoReturn

from . import variables
from .facts import Facts, Verdict

REPLY_SECONDS = 30
MAX_LINE = 4 << 10
# With any other status, the parent process of Gunicorn or Uvicorn would start the next child at once, without end.
_BOOT_ERROR = 3

_refusal_status = 1


class ObstacleError(Exception):
    """The text is the reason to serve as stock."""


class Claim:
    """Reports that this process has an HTTP server which may be the application's. It lasts until `end`."""

    def __init__(self) -> None:
        self._stream: socket.socket | None = None
        self._pid = os.getpid()

    @property
    def is_open(self) -> bool:
        return self._stream is not None

    def request(self, pages: tuple[str, str] | None = None) -> bool:
        """Returns false if a Node.js process is the application. `pages` are an address to forward to, and a token."""
        claim = {"family": os.getpgrp(), "strength": "guess"}
        with contextlib.suppress(ConnectionError):
            self._stream = self._stream or _connect()
            # Without `is_worker`, the supervisor refuses a process whose sibling has linked.
            fields = {"claim": claim, "is_worker": True, "pages": pages}
            return _exchange(self._stream, fields) != "taken"
        return True

    def end(self) -> None:
        """Returns when the node has stopped forwarding."""
        stream, self._stream = self._stream, None
        if stream and os.getpid() == self._pid:
            with stream, contextlib.suppress(OSError):
                stream.shutdown(socket.SHUT_WR)
                stream.recv(1)


def needs_worker() -> bool:
    """Whether a flag or a cluster requires a worker, so that the server may not run without Starling."""
    return "needs_worker" in os.environ.get("STARLING_RUN_SETTINGS", "").split(",")


def has_peers() -> bool:
    """Whether the application runs in a cluster, or with `--workers` above 1."""
    return "STARLING_RUN_CLUSTER" in os.environ or os.environ.get("STARLING_RUN_PROCESSES", "1") != "1"


def shares_with_peers() -> bool:
    """Whether the application's processes must share their rooms: it has several, and no `--adapter keep`."""
    return has_peers() and os.environ.get("STARLING_RUN_ADAPTER", "keep") != "keep"


def is_declared_local(path: str) -> bool:
    """Whether `--local-server` names the Socket.IO server at this path."""
    declared = os.environ.get("STARLING_RUN_LOCAL_SERVERS", "").split(",")
    return any(each and each.strip("/") == path.strip("/") for each in declared)


def report_variables() -> None:
    """Reports to the supervisor the `STARLING_` variables that the process has loaded itself, as from a `.env` file.

    Exits if one is a node setting, because the node has not received it.
    """
    if names := variables.loaded():
        exit_if_refused(_request({"variables": names}))


def report_further_server(path: str) -> None:
    """Reports an additional Socket.IO server that runs without Starling, so that `starling status` can show it."""
    _request({"further_server": path})


def object_to(reason: str) -> None:
    """Reports to the supervisor why this process would give wrong results.

    Exits, unless the supervisor tolerates the problem to keep a service running.
    """
    exit_if_refused(_request({"objection": reason}))


def refuse_supervisor(_socketio: object) -> NoReturn:
    note_respawning_parent()
    refuse("this starling-worker needs `starling start` of 0.8.0 or later: upgrade Starling, and use that command")


def place(server: Facts) -> Verdict:
    report_variables()
    if reply := _request({"place": server._asdict()}):
        return Verdict(*reply.split(" ", 1))
    # The supervisor has ended, so decide here. A server that could be a worker still gets the verdict `worker`, so that
    # its `listen` fails instead of silently serving clients without Starling.
    is_able = server.socket_io == "visible" and not server.obstacle
    return Verdict("worker" if is_able else "aside", server.obstacle or "")


def listen(addresses: list[dict[str, object]], replace: bool) -> None:
    """Makes the node listen in the application's place. Raises the error that the application's `bind` would."""
    match _request({"listen": addresses, "replace": replace}).split(" ", 2):
        case ["listening"]:
            return
        case ["failed", "stock", reason]:
            raise ObstacleError(reason)
        case ["failed", code, *text]:
            number = int(code) if code.isdecimal() else getattr(errno, code, errno.EIO)
            raise OSError(number, " ".join(text))
        case reply:
            raise OSError(errno.EPROTO, f"the supervisor does not listen: {' '.join(reply) or 'it sent no reply'}")


def port_state(port: int) -> str:
    """`requested` if the node listens there for this command, `held` if for an earlier one, and otherwise `free`."""
    return _request({"holds": port}) or "free"


def release(port: int) -> None:
    """Makes the node close a port that it holds only for an earlier process."""
    if port_state(port) == "held":
        withdraw(port)


def withdraw(port: int) -> None:
    """Undoes `listen` for a port."""
    _request({"release": port})


def report_stock(reason: str, failed: bool = False) -> None:
    """`reason` completes "the application serves as a stock server, because".

    Ends the process if its worker has `failed` while that of a sibling keeps the port.
    """
    reply = _request({"stock": reason, "failed": failed})
    exit_if_refused(reply)
    if reply == "taken":
        os._exit(1)


def exit_if_refused(reply: str) -> None:
    if reply.startswith("refused "):
        refuse(reply.removeprefix("refused "))


def note_respawning_parent() -> None:
    global _refusal_status
    _refusal_status = _BOOT_ERROR


def refuse(text: str) -> NoReturn:
    """Ends the process from any thread."""
    with contextlib.suppress(OSError, ValueError, AttributeError):
        print(f"Starling: {text}", file=sys.stderr, flush=True)
        sys.stdout.flush()
    os._exit(_refusal_status)


def _request(fields: dict[str, object]) -> str:
    """The reply is empty without a supervisor, which a daemon can outlive."""
    with contextlib.suppress(ConnectionError), _connect() as stream:
        return _exchange(stream, fields)
    return ""


def _connect() -> socket.socket:
    return socket.create_connection(("127.0.0.1", int(os.environ["STARLING_RUN"].partition(":")[0])), REPLY_SECONDS)


def _exchange(stream: socket.socket, fields: dict[str, object]) -> str:
    token = os.environ["STARLING_RUN"].partition(":")[2]
    stream.sendall(f"{json.dumps({'token': token, **fields})}\n".encode())
    with stream.makefile("rb") as lines:
        return lines.readline(MAX_LINE).decode(errors="replace").strip()
