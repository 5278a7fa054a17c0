"""Collects an emitter's frames, so that they share requests.

Invariant: every frame is confirmed by a node, or counted in an exception.
"""

import os
import threading
from collections.abc import Callable

from .._base.errors import StarlingError

_MAX_FRAMES = 512
_MAX_BYTES = 128 << 10


class Collector:
    def __init__(self, send: Callable[[bytes], None]) -> None:
        self._send = send
        self._lock = threading.Lock()
        self._pid = os.getpid()
        self._frames: list[bytes] = []
        self._bytes = 0
        self._is_closed = False

    def add(self, frame: bytes) -> None:
        """Adds a frame to the batch. A forked child sends it at once, because the child may never call `close`."""
        if os.getpid() != self._pid:
            self._send(frame)
            return
        with self._lock:
            if self._bytes + len(frame) > _MAX_BYTES:
                # Send the collected frames first, so that a large frame travels alone: a node refuses a batch as a
                # whole.
                self._flush(unsent=1)
            self._frames.append(frame)
            self._bytes += len(frame)
            if self._is_closed or len(self._frames) >= _MAX_FRAMES or self._bytes >= _MAX_BYTES:
                self._flush()

    def close(self) -> None:
        """Sends the collected frames. Frames that are added later are sent at once."""
        if os.getpid() == self._pid:
            with self._lock:
                self._is_closed = True
                self._flush()

    def _flush(self, unsent: int = 0) -> None:
        """Sends the collected frames.

        `unsent` is the number of further frames that a failure loses, for the error message.
        """
        frames, self._frames, self._bytes = self._frames, [], 0
        try:
            if frames:
                self._send(b"".join(frames))
        except StarlingError as error:
            raise StarlingError(error.code, f"{error} (operations affected: {len(frames) + unsent})") from None
