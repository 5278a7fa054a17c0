"""The lock that guards all state of a worker."""

import os
import threading

from .errors import StarlingError


class Lock:
    """A reentrant lock that a forked child cannot take, because nothing in the child would write its output."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._pid = os.getpid()

    @property
    def inherited(self) -> bool:
        return os.getpid() != self._pid

    def __enter__(self) -> None:
        if os.getpid() != self._pid:
            raise StarlingError("forked", "a forked child has no clients or history: call use_starling after fork")
        self._lock.acquire()

    def __exit__(self, *_: object) -> None:
        self._lock.release()
