"""The order in which a link's frames are handled behind a backlog of client packets.

Invariant: only `CLUSTER` and the frames of carried links overtake others, so that an overloaded worker links to a new
node before that node's clients miss its broadcasts.
"""

from collections.abc import Iterator

from .._wire.incoming import Cluster, Data, Envelope, Frame
from .link import Link


def in_turn(link: Link, frames: Iterator[Frame], limit: float) -> Iterator[Frame]:
    """Yields the frames up to `limit` packets of clients, and adds the others to the link's inbox."""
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
    """Takes up to `limit` packets of clients from the link's inbox, with the frames between them."""
    while link.inbox and limit > 0:
        frame = link.inbox.popleft()
        limit -= isinstance(frame, Data)
        yield frame
