"""The acknowledgements of the events that a `stored` block emits to history rooms."""

from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field

from .._base.errors import StarlingError
from .requests import new_future


@dataclass
class _Block:
    receipts: "list[Future[None]]" = field(default_factory=list)
    # False once the `stored` block has ended. A task started in the block inherits its context, and can outlive it.
    is_open: bool = True


_block: ContextVar[_Block | None] = ContextVar("starling_stored", default=None)


@contextmanager
def collect_receipts() -> "Iterator[list[Future[None]]]":
    """Collects a future for the storage of each event that the calling thread or task emits to a history room."""
    block = _Block()
    token = _block.set(block)
    try:
        yield block.receipts
    finally:
        block.is_open = False
        _block.reset(token)
    if not block.receipts:
        raise StarlingError("publish_failed", "no stored event was emitted")


def issue_receipt() -> "Future[None] | None":
    """The future for one event's acknowledgement, if the caller is in a `stored` block."""
    block = _block.get()
    if block is None or not block.is_open:
        return None
    receipt: Future[None] = new_future()
    block.receipts.append(receipt)
    return receipt
