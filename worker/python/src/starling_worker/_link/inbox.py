"""Queues a link's frames while the worker has more client packets than it can handle at once."""

from collections.abc import Iterator

from .._wire.incoming import Cluster, Data, Envelope, Frame
from .link import Link


def in_turn(link: Link, frames: Iterator[Frame], limit: float) -> Iterator[Frame]:
    """Yields frames until `limit` client packets have been yielded, and queues the rest in the link's inbox."""
    if link.inbox:
        yield from waiting(link, limit)
    for frame in frames:
        if isinstance(frame, Data):
            limit -= 1
            must_wait = limit < 0 or bool(link.inbox)
        else:
            must_wait = bool(link.inbox) and not isinstance(frame, Cluster | Envelope)
        if must_wait:
            link.inbox.append(frame)
        else:
            yield frame


def waiting(link: Link, limit: float) -> Iterator[Frame]:
    """Yields up to `limit` client packets from the link's inbox, with the other frames between them."""
    while link.inbox and limit > 0:
        frame = link.inbox.popleft()
        limit -= isinstance(frame, Data)
        yield frame
