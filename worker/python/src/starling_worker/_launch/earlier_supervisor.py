"""Decides about a server in the place of a supervisor of version 0.6.0 or earlier, which takes no reports.

Invariant: this module is frozen. Current supervisors decide in `node/src/app/supervisor/placement.rs`.
"""

import contextlib
import os
from pathlib import Path

from . import control, listeners
from .facts import Facts, Verdict

_SEVERAL = "it has several Socket.IO servers: pass one to use_starling"
# The command lines of Uvicorn's children, and of Gunicorn's if they have a title.
_CHILD_MARKS = (b"from multiprocessing", b"gunicorn: ")


def _is_child_of_supervisor() -> bool:
    with contextlib.suppress(OSError):
        return os.getpgid(os.getppid()) != os.getpgrp()
    return False


# A forked child of Gunicorn inherits this.
_IS_WHOLE_COMMAND = "STARLING_RUN_CLUSTER" in os.environ and _is_child_of_supervisor()


def place(server: Facts) -> Verdict:
    if server.socket_io == "visible":
        reason = server.obstacle or (_SEVERAL if server.further else None)
        return Verdict("stock", reason) if reason else Verdict("worker")
    if server.is_beside_worker:
        return Verdict("aside")
    named, is_in_cluster = server.port_variable, "STARLING_RUN_CLUSTER" in os.environ
    has_named = named in server.ports
    is_tested = is_in_cluster and server.socket_io == "hidden" and (has_named if named else any(server.ports))
    if server.hooks == "unsupported":
        is_tested = bool(server.library or named) if is_tested else is_in_cluster and has_named and bool(server.library)
        return Verdict("test" if is_tested else "aside")
    is_evident = has_named if named else server.library in ("Uvicorn", "Gunicorn") and _IS_WHOLE_COMMAND
    if is_in_cluster and server.socket_io == "hidden" and is_evident and not server.is_in_thread:
        return Verdict("stock", server.obstacle or "")
    if is_in_cluster and _may_wait(server):
        return Verdict("wait")
    if any(listeners.Address("", port).is_held_by_node() for port in server.ports):
        return Verdict("stock", server.obstacle or "its HTTP server leads to no Socket.IO server")
    return Verdict("test" if is_tested else "aside")


def _may_wait(server: Facts) -> bool:
    if not (control.has("needs_worker") and server.can_wait and server.ports) or server.is_in_thread:
        return False
    named = {*map(int, listeners.held_ports())} or {server.port_variable} - {None}
    is_evident = bool(named & {*server.ports}) if named else server.library in ("Uvicorn", "Gunicorn", "Werkzeug")
    return is_evident and all(server.ports) and (server.follows_sibling or _is_only_program(server.has_siblings))


def _is_only_program(has_siblings: bool) -> bool:
    """Whether the command runs only this process, its launchers, and its server's other children. Needs `/proc`."""
    try:
        others, ancestor = _parents_in_group(), os.getpid()
        while ancestor in others:
            ancestor = others.pop(ancestor)
        # Another child of the supervisor leads the command's group. Under a process manager, a program leads its own.
        is_whole_command = others.pop(os.getpgrp(), None) == ancestor
        return is_whole_command and all(has_siblings and _is_sibling(*each) for each in others.items())
    except OSError:
        return False


def _parents_in_group() -> dict[int, int]:
    parents = {}
    for pid in map(int, filter(str.isdecimal, os.listdir("/proc"))):
        with contextlib.suppress(OSError):
            if os.getpgid(pid) == os.getpgrp():
                state, parent, *_ = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
                if state != b"Z":
                    parents[pid] = int(parent)
    return parents


def _is_sibling(pid: int, parent: int) -> bool:
    line = _command_line(pid)
    return parent == os.getppid() and (line == _command_line(parent) or any(mark in line for mark in _CHILD_MARKS))


def _command_line(pid: int) -> bytes:
    return Path(f"/proc/{pid}/cmdline").read_bytes()
