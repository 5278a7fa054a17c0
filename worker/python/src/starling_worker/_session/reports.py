"""Reports each quiet session to a second node, its backup, so that it survives the loss of this worker with its node.

Invariant: after a join, a leave or an emit, every link carries the withdrawal before any later frame. A busy session
has no report, and so costs no frames.
"""

import secrets
from dataclasses import dataclass

from .._link.link import Link, hold_seconds
from .._link.links import Links
from .._wire import outgoing
from .connection import Recoverable, Socket

# A session is reported at this tick after its last change.
_QUIET_TICKS = 3
# The most bytes of events that are copied with one report. A client that lacks earlier ones gets a new session.
_COPY_BYTES = 64 << 10


@dataclass(eq=False, slots=True)
class _Status:
    socket: Socket
    session: Recoverable
    due_tick: int
    serial: int = 0
    """That of the last report or withdrawal."""
    is_reported: bool = False
    backup: Link | None = None
    backup_has_state: bool = False
    copied: int = 0
    """The position of the last event that was considered for the backup."""

    def frame(self, quiet: bool, state: bytes | None = None) -> bytes:
        counts = self.session.claim, self.session.last, self.session.changes
        return outgoing.report(self.socket.sid, self.serial, quiet, counts, state)


class Reports:
    """The caller holds the worker's lock."""

    def __init__(self, links: Links) -> None:
        self._open_links = links
        self._statuses: dict[Socket, _Status] = {}
        self._pending: set[_Status] = set()
        # Spreads the workers over the nodes. One worker has few backups, so that its frames share writes.
        self._choice = secrets.randbits(16)
        # The links that have had their `WELCOME`, and those of them that were fit to be backups at the last tick.
        self._links: list[Link] = []
        self._fit: list[Link] = []
        self._ticks = 0
        self._serial = 0

    def add_link(self, link: Link) -> None:
        """The node may have missed withdrawals, and may even have recovered some of these sessions."""
        self._links.append(link)
        for status in self._statuses.values():
            if status.serial:
                link.send(status.frame(quiet=False))

    def note_saved(self, socket: Socket) -> None:
        """Takes a socket's new state. Its session is reported from the first one on."""
        if status := self._statuses.get(socket):
            status.backup_has_state = False
            if status.is_reported and status.backup:
                self._report(status, status.backup)
        elif socket.recoverable and socket.connection.link in self._links:
            self._statuses[socket] = _Status(socket, socket.recoverable, self._ticks + _QUIET_TICKS)
            self._pending.add(self._statuses[socket])

    def note_change(self, socket: Socket, lazy: bool) -> None:
        """Must directly follow a join, a leave or an emit. With `lazy`, only the backup gets the withdrawal at once."""
        if status := self._statuses.get(socket):
            status.due_tick = self._ticks + _QUIET_TICKS
            if status.is_reported:
                self._pending.add(status)
                self._withdraw(status, lazy)

    def forget(self, socket: Socket, is_parked: bool) -> None:
        """A session that is not parked has moved to another worker."""
        if status := self._statuses.pop(socket, None):
            self._pending.discard(status)
            if status.serial and not is_parked:
                self._withdraw(status, lazy=False, state=b"")

    def tick(self) -> None:
        self._ticks += 1
        self._links = [link for link in self._open_links if link in self._links]
        fit = [link for link in self._links if link.ready and not link.silent and not link.draining]
        if unfit := set(self._fit).difference(fit):
            self._pending.update(status for status in self._statuses.values() if status.backup in unfit)
        self._fit = fit
        if len(self._links) < 2:
            return
        for status in [each for each in self._pending if each.due_tick <= self._ticks]:
            if backup := self._backup_for(status):
                self._pending.remove(status)
                self._report(status, backup)

    def _backup_for(self, status: _Status) -> Link | None:
        if status.backup in self._fit:
            return status.backup
        others = [link for link in self._fit if link is not status.socket.connection.link]
        return others[self._choice % len(others)] if others else None

    def _withdraw(self, status: _Status, lazy: bool, state: bytes | None = None) -> None:
        self._serial += 1
        status.serial, status.is_reported = self._serial, False
        frame = status.frame(quiet=False, state=state)
        for link in self._open_links.share(frame):
            if link in self._links:
                link.send(frame, hold_seconds(len(self._links)) if lazy and link is not status.backup else 0)

    def _report(self, status: _Status, backup: Link) -> None:
        if backup is not status.backup:
            status.backup, status.backup_has_state, status.copied = backup, False, 0
        _copy_emits(status, backup)
        self._serial += 1
        status.serial, status.is_reported = self._serial, True
        frame = status.frame(quiet=True)
        # The socket's own node announces every change from now on.
        status.socket.connection.link.send(frame)
        backup.send(frame if status.backup_has_state else status.frame(quiet=True, state=status.socket.state))
        status.backup_has_state = True


def _copy_emits(status: _Status, backup: Link) -> None:
    """Copies the newest events that the backup lacks."""
    frames, size = [], 0
    for position, previous, packet in reversed(status.session.unconfirmed):
        size += packet.size
        if position <= status.copied or size > _COPY_BYTES:
            break
        frames.append(outgoing.position(position) + outgoing.emit(0, status.socket.sid, previous, packet))
    for frame in reversed(frames):
        backup.send(frame)
    status.copied = status.session.last
