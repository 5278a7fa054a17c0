"""Examines the other processes of the command."""

import contextlib
import os
from pathlib import Path

# The command lines of Uvicorn's children, and of Gunicorn's if they have a title.
_CHILD_MARKS = (b"from multiprocessing", b"gunicorn: ")


def is_child_of_supervisor() -> bool:
    with contextlib.suppress(OSError):
        return os.getpgid(os.getppid()) != os.getpgrp()
    return False


def is_only_program(has_siblings: bool) -> bool:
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
