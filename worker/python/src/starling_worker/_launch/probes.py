"""Makes the port that the node holds from an earlier process look free, until this command's server has started.

Launchers such as that of Reflex test their port first, and would exit or choose another one.
The patch of the module `socket` also installs the hook of `unsupported`.
"""

import errno
import inspect
import os
import socket
import threading
import traceback
from typing import Any
from weakref import WeakKeyDictionary, ref

from . import control, listeners, unsupported
from .listeners import Address, Reservation
from .placement import UNKNOWN_SERVER
from .wrapping import around

_LOCAL_HOSTS = ("", "0.0.0.0", "::", "localhost", "127.0.0.1", "::1")
# A socket that listens for longer is no probe.
_PROBE_SECONDS = 1

# The port that each probe has requested. It is bound to another one.
_probes: WeakKeyDictionary[socket.socket, int] = WeakKeyDictionary()


def patch(module: Any) -> None:
    if "STARLING_RUN_CLUSTER" in os.environ:
        unsupported.patch(module)
    if not listeners.held_ports():
        return
    around(module.socket, "bind")(_bind)
    around(module.socket, "getsockname")(_name)
    around(module.socket, "listen")(_listen)
    around(module.socket, "connect_ex")(_connect)


def _is_kept_for_this_command(stream: socket.socket, address: Any) -> bool:
    is_tcp = stream.family in (socket.AF_INET, socket.AF_INET6) and stream.type == socket.SOCK_STREAM
    return is_tcp and str(address[1]) in listeners.held_ports() and not listeners.is_private_port_taken()


def _bind(original: Any, stream: socket.socket, address: Any) -> None:
    try:
        original(stream, address)
    except OSError as error:
        is_own_call = any(
            frame.f_globals.get("__name__") == listeners.__name__
            for frame, _ in traceback.walk_stack(inspect.currentframe())
        )
        if error.errno != errno.EADDRINUSE or is_own_call or not _is_kept_for_this_command(stream, address):
            raise
        original(stream, (address[0], 0))
        _probes[stream] = address[1]


def _name(original: Any, stream: socket.socket) -> object:
    address = original(stream)
    return (address[0], _probes[stream], *address[2:]) if stream in _probes else address


def _listen(original: Any, stream: socket.socket, *backlog: int) -> None:
    if port := _probes.pop(stream, None):
        # This is a server without hooks, which needs the port itself.
        control.report_stock(UNKNOWN_SERVER)
        address = Address(stream.getsockname()[0], port)
        if address.is_kept_by_node():
            _reclaim_unless_closed(stream, address)
        else:
            Reservation(stream, address).bind_requested()
    original(stream, *backlog)


def _reclaim_unless_closed(stream: socket.socket, address: Address) -> None:
    """A probe may listen too, and must not end the process."""
    # The application may leave it to the garbage collector to close a probe.
    reference = ref(stream)

    def check() -> None:
        if (listener := reference()) and listener.fileno() >= 0:
            address.reclaim()

    timer = threading.Timer(_PROBE_SECONDS, check)
    timer.daemon = True
    timer.start()


def _connect(original: Any, stream: socket.socket, address: Any) -> object:
    if _is_kept_for_this_command(stream, address) and address[0] in _LOCAL_HOSTS:
        return errno.ECONNREFUSED
    return original(stream, address)
