"""Reports each session to a second node, its backup, so that it survives the loss of this worker with its node.

When the session changes, the worker withdraws the report until it has sent a new one.

Invariants:
- After a join, a leave or an emit, every link carries the withdrawal before any later frame.
- A report has the socket's session as it was after the last emit that the report covers.
- A session above the limits of `ReportRate` counts as busy. It has no report, and so costs no frames.
"""

import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from .._link.link import Link, hold_seconds
from .._link.links import Links
from .._wire import outgoing
from .connection import Recoverable, Socket
from .report_rate import BYTES_PER_SECOND, ReportRate

# A session is reported to its backup node this many ticks after its start, its last join or leave, or its last emit
# that exceeded the limits on backup traffic (`ReportRate`).
_QUIET_TICKS = 3

# A function that saves a socket's state, and calls `Reports.note_saved` if the state has changed.
SaveState = Callable[[Socket], None]


@dataclass(eq=False, slots=True)
class _Status:
    socket: Socket
    session: Recoverable
    due_tick: int
    serial: int = 0
    """The serial number of the last frame that reported the session to its backup node, or withdrew that report."""
    is_reported: bool = False
    is_busy: bool = False
    """Whether the nodes have been notified that the session has no backup, as it exceeds `ReportRate`'s limits."""
    rate: ReportRate = field(default_factory=ReportRate)
    backup: Link | None = None
    backup_has_state: bool = False
    copied: int = 0
    """The sequence number of the session's last event that was copied to the backup node, or skipped."""

    def frame(self, quiet: bool, state: bytes | None = None) -> bytes:
        counts = self.session.claim, self.session.last, self.session.changes
        return outgoing.report(self.socket.sid, self.serial, quiet, counts, state, self.is_busy)


# The sessions whose backups need renewing, each with the sequence number of its last emit.
Renewals = list[tuple[_Status, int]]


class Reports:
    """Keeps a copy of each recoverable session on a second node, its backup. The caller holds the worker's lock."""

    def __init__(self, links: Links) -> None:
        self._open_links = links
        self._statuses: dict[Socket, _Status] = {}
        self._pending: set[_Status] = set()
        # The sessions that have been sent an event since their copy on the backup node was last updated.
        self._emitted: set[_Status] = set()
        # A random number that selects the backup node, so that different workers choose different nodes. It is the same
        # for all of this worker's sessions, so that their reports go to few nodes and can share network writes.
        self._choice = secrets.randbits(16)
        # The links that have received `WELCOME`, and those of them that could serve as a backup at the last tick.
        self._links: list[Link] = []
        self._fit: list[Link] = []
        self._ticks = 0
        self._serial = 0

    def add_link(self, link: Link) -> None:
        """Adds a link, and notifies its node that all earlier session backups of this worker are outdated.

        Without a link, the node may have missed that a session changed, and may even have recovered some sessions.
        """
        self._links.append(link)
        for status in self._statuses.values():
            if status.serial:
                link.send(status.frame(quiet=False))

    def note_saved(self, socket: Socket) -> None:
        """Records that a socket's state was saved. The first save starts the session's reports to a backup node."""
        if status := self._statuses.get(socket):
            status.backup_has_state = False
            if status.is_reported and status.backup:
                self._report(status, status.backup)
        elif socket.recoverable and socket.connection.link in self._links:
            self._statuses[socket] = _Status(socket, socket.recoverable, self._ticks + _QUIET_TICKS)
            self._pending.add(self._statuses[socket])

    def note_change(self, socket: Socket) -> None:
        """Marks the session's copy on its backup node as outdated. Call it directly after a join or a leave."""
        if status := self._statuses.get(socket):
            status.due_tick = self._ticks + _QUIET_TICKS
            if status.is_reported:
                self._pending.add(status)
                self._withdraw(status, lazy=False)

    def note_emit(self, socket: Socket, size: int) -> None:
        """Marks the session's copy on its backup node as outdated.

        Call it directly after an emit. The copy is updated only in `renew`, because the caller may still change the
        session.
        """
        if status := self._statuses.get(socket):
            if status.is_reported:
                self._pending.add(status)
                self._withdraw(status, lazy=True)
            if len(self._links) > 1:
                status.rate.add(size)
                self._emitted.add(status)

    def renewals(self) -> Renewals:
        return [(status, status.session.last) for status in self._emitted]

    def awaits_renewal(self) -> bool:
        """Whether a session that has been sent an event could have a backup, but lacks it until `renew`."""
        return any(status.due_tick <= self._ticks and status.backup in self._fit for status in self._emitted)

    def renew(self, renewals: Renewals, save: SaveState) -> None:
        """Updates the backup of each session in `renewals` that has had no emit since that list was made.

        This runs later than the emit, so that the backup includes what the emitting code changes directly after it.
        """
        for status, last in renewals:
            if status.session.last != last or status not in self._emitted:
                continue
            self._emitted.remove(status)
            if not status.rate.admits(time.monotonic()) or len(status.socket.state or b"") > BYTES_PER_SECOND:
                self._postpone(status)
            elif status.due_tick <= self._ticks and status.backup and status.backup in self._fit:
                self._save_and_report(status, status.backup, save)

    def forget(self, socket: Socket, is_parked: bool) -> None:
        """Stops backing up a session.

        Unless it was stored for recovery (`is_parked`), it has moved to another worker.
        """
        if status := self._statuses.pop(socket, None):
            self._pending.discard(status)
            self._emitted.discard(status)
            if status.serial and not is_parked:
                self._withdraw(status, lazy=False, state=b"")

    def tick(self, save: SaveState) -> None:
        self._ticks += 1
        self._links = [link for link in self._open_links if link in self._links]
        fit = [link for link in self._links if link.ready and not link.silent and not link.draining]
        if unfit := set(self._fit).difference(fit):
            self._pending.update(status for status in self._statuses.values() if status.backup in unfit)
        self._fit = fit
        if len(self._links) < 2:
            return
        for status in [each for each in self._pending - self._emitted if each.due_tick <= self._ticks]:
            if backup := self._backup_for(status):
                self._save_and_report(status, backup, save)

    def _postpone(self, status: _Status) -> None:
        status.due_tick = self._ticks + _QUIET_TICKS
        if not status.is_busy:
            status.is_busy = True
            self._withdraw(status, lazy=True)

    def _backup_for(self, status: _Status) -> Link | None:
        if status.backup in self._fit:
            return status.backup
        others = [link for link in self._fit if link is not status.socket.connection.link]
        return others[self._choice % len(others)] if others else None

    def _withdraw(self, status: _Status, lazy: bool, state: bytes | None = None) -> None:
        """Notifies the nodes that the session's copy on its backup node is outdated.

        With `lazy`, the frame may be delayed for all nodes but the backup.
        """
        self._serial += 1
        status.serial, status.is_reported = self._serial, False
        frame = status.frame(quiet=False, state=state)
        for link in self._open_links.share(frame):
            if link in self._links:
                link.send(frame, hold_seconds(len(self._links)) if lazy and link is not status.backup else 0)

    def _save_and_report(self, status: _Status, backup: Link, save: SaveState) -> None:
        socket, state = status.socket, status.socket.state
        if status.session.last != status.copied:
            save(socket)
        if socket.state is not state:
            status.rate.add(len(socket.state or b""))
        self._pending.discard(status)
        self._report(status, backup)

    def _report(self, status: _Status, backup: Link) -> None:
        if backup is not status.backup:
            status.backup, status.backup_has_state, status.copied = backup, False, 0
        _copy_emits(status, backup)
        self._serial += 1
        status.serial, status.is_reported, status.is_busy = self._serial, True, False
        frame = status.frame(quiet=True)
        # Send the report to the socket's own node too. That node then notifies a peer of each later change of the
        # session, so that an outdated backup is not recovered.
        status.socket.connection.link.send(frame)
        backup.send(frame if status.backup_has_state else status.frame(quiet=True, state=status.socket.state))
        status.backup_has_state = True


def _copy_emits(status: _Status, backup: Link) -> None:
    """Sends the backup node the session's newest events that it lacks, up to a size limit.

    A client that has missed older ones cannot recover from the backup, and gets a new session.
    """
    frames, size = [], 0
    for position, previous, packet in reversed(status.session.unconfirmed):
        size += packet.size
        if position <= status.copied or size > BYTES_PER_SECOND:
            break
        frames.append(outgoing.position(position) + outgoing.emit(0, status.socket.sid, previous, packet))
    for frame in reversed(frames):
        backup.send(frame)
    status.copied = status.session.last
