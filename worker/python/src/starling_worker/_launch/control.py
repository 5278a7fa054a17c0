"""The supervisor's settings, and the requests that each take one connection to its control port."""

import contextlib
import errno
import json
import os
import socket
import sys
from typing import NoReturn

REPLY_SECONDS = 30
MAX_LINE = 4 << 10
# With any other status, the parent process of Gunicorn or Uvicorn would start the next child at once, without end.
_BOOT_ERROR = 3

_refusal_status = 1


class ObstacleError(Exception):
    """The text is the reason to serve as stock."""


def has(setting: str) -> bool:
    return "STARLING_RUN" in os.environ and setting in os.environ.get("STARLING_RUN_SETTINGS", "").split(",")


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
        _request({"release": port})


def report_stock(reason: str, failed: bool = False) -> None:
    """`reason` completes "the application serves as a stock server, because".

    Ends the process if its worker has `failed` while that of a sibling keeps the port.
    """
    if not has("stock_fallback"):
        refuse(f"the application cannot be a worker, because {reason}")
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
    port, _, token = os.environ["STARLING_RUN"].partition(":")
    with (
        contextlib.suppress(ConnectionError),
        socket.create_connection(("127.0.0.1", int(port)), REPLY_SECONDS) as stream,
        stream.makefile("rb") as lines,
    ):
        stream.sendall(f"{json.dumps({'token': token, **fields})}\n".encode())
        return lines.readline(MAX_LINE).decode(errors="replace").strip()
    return ""
