"""Reports each socket on which a process of a cluster listens without one of the supported HTTP servers."""

import inspect
import socket
import traceback
from typing import Any

from . import control, first_client, records
from .facts import Facts
from .listeners import Address
from .placement import Front, placement
from .wrapping import around

_LIBRARIES = ("cheroot", "daphne", "hypercorn", "waitress", "wsgiref")
_SUPPORTED = {f"{__package__}.{name}" for name in ("gunicorn", "listeners", "loops", "wsgi")}


def patch(module: Any) -> None:
    around(module.socket, "listen")(_listen)


def _listen(original: Any, listener: socket.socket, *backlog: int) -> None:
    address = None
    if listener.family in (socket.AF_INET, socket.AF_INET6) and not records.front:
        address = Address(*listener.getsockname()[:2])
    paths = _examine(address.port) if address else []
    original(listener, *backlog)
    if address:
        for path in paths:
            first_client.send_soon(address, path)


def _examine(port: int) -> list[str]:
    """Refuses a server that visibly leads to Socket.IO. Returns the paths at which to test any other."""
    callers = {frame: str(frame.f_globals.get("__name__")) for frame, _ in traceback.walk_stack(inspect.currentframe())}
    if _SUPPORTED.intersection(callers.values()):
        return []
    of_library = {frame: name.partition(".")[0] for frame, name in callers.items() if name.startswith(_LIBRARIES)}
    server = Facts.of(next(iter(of_library.values()), None), [port])._replace(hooks="unsupported")
    if control.place(server._replace(socket_io="hidden" if records.servers else "absent")).kind != "test":
        return []
    if of_library:
        variables = [[*frame.f_locals.values()] for frame in of_library]
        reason = f"its HTTP server is not supported ({server.library})"
        placement.note_unsupported(Front("unsupported", None, variables, reason))
    return [*records.paths] or ([first_client.DEFAULT_PATH] if of_library else [])
