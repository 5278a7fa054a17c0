"""Identifies this worker's machine, so that the nodes end its links as soon as the node on that machine is down."""

from pathlib import Path


def _read_boot_id() -> str | None:
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text("ascii").strip()
    except OSError:
        return None


# The kernel's boot id, which is the same in all containers of a machine. Only Linux has one.
BOOT_ID = _read_boot_id()
