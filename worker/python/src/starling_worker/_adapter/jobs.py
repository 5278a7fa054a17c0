"""Emits from a process that serves no clients: a job, or a child that a worker has forked."""

import contextlib
from collections.abc import Callable, Hashable, Iterator, Sequence
from ssl import SSLContext
from typing import Any, Self

from socketio.packet import EVENT, Packet

from .._base.errors import StarlingError
from .._base.options import clean_key, parse_seeds
from .._link import tls as _tls
from .._wire import outgoing
from .._wire.convert import as_list, encode, is_socket_id, payload_of, room_name
from .._wire.fields import ONLY_SOCKETS, SKIPS_SOCKETS, Target
from .._wire.presence import (
    Count,
    Presence,
    count_query,
    parse_count,
    parse_presence,
    presence_query,
)
from .batches import Collector
from .sender import TIMEOUT_SECONDS, Sender


class Operations:
    """The methods of a server that reach the clients of all workers. Each passes its frames to `send`."""

    def __init__(self, send: Callable[[bytes], None], packet_class: Any) -> None:
        self._send = send
        self._packet_class = packet_class

    def emit(
        self,
        event: str,
        data: object = None,
        *,
        to: Any = None,
        room: Any = None,
        skip_sid: str | list[str] | None = None,
        namespace: str | None = None,
        callback: None = None,
    ) -> None:
        """Emits to a room, a socket id, a list of those, or the whole namespace. A tuple is several arguments."""
        if callback is not None:
            raise StarlingError("unsupported", "a job or a forked child receives no acks: emit from a worker")
        namespace, room = namespace or "/", room if to is None else to
        rooms = [] if room is None else [room_name(each) for each in as_list(room)]
        if rooms or room is None:
            skipped = [sid for sid in as_list(skip_sid) if is_socket_id(sid)]
            packet = encode(self._packet_class(EVENT, namespace=namespace, data=payload_of(event, data)))
            target = Target(namespace, rooms, skipped, SKIPS_SOCKETS if skipped else "")
            self._send(outgoing.broadcast(target, 0, packet))

    def send(self, data: object, **options: Any) -> None:
        """Emits the event `message`."""
        self.emit("message", data, **options)

    def enter_room(self, sid: str, room: Hashable, namespace: str | None = None) -> None:
        self._send_for(sid, namespace, lambda to: outgoing.bulk_join(to, room_name(room)))

    def leave_room(self, sid: str, room: Hashable, namespace: str | None = None) -> None:
        if room != sid:
            self._send_for(sid, namespace, lambda to: outgoing.bulk_leave(to, room_name(room)))

    def close_room(self, room: Hashable, namespace: str | None = None) -> None:
        for name in map(room_name, as_list(room)):
            self._send(outgoing.bulk_leave(Target(namespace or "/", [name]), name))

    def disconnect(self, sid: str, namespace: str | None = None) -> None:
        self._send_for(sid, namespace, outgoing.bulk_disconnect)

    def _send_for(self, sid: str, namespace: str | None, frame: Callable[[Target], bytes]) -> None:
        if not is_socket_id(sid):
            raise ValueError(f"{sid!r} is not a socket id")
        self._send(frame(Target(namespace or "/", [sid], types=ONLY_SOCKETS)))


class Emitter(Operations):
    """Emits to the clients of a cluster's workers, in the order of the calls. Threads and forked children can share it.

    Each call returns when the nodes have the operation.

    Args:
        url: The admin address of any node, or of a load balancer in front of the nodes. Pass several, as a list or
            separated by commas, so that a job can start while one is down. The default is `STARLING_URL`, or else
            the instances that `STARLING_CLUSTER` lists.
        key: An admin key with the role `worker`. The default is `STARLING_KEY`, or for those instances the key that
            is derived from `STARLING_SECRET`.
        tls: For an `https` url. By default the system's authorities are trusted.
        timeout: For how many seconds a call retries while no node is reachable. It then raises `StarlingError`.
    """

    def __init__(
        self,
        url: str | Sequence[str] | None = None,
        *,
        key: str | bytes | None = None,
        tls: SSLContext | None = None,
        timeout: float = TIMEOUT_SECONDS,
    ) -> None:
        seeds = parse_seeds(url)
        self._sender = Sender(seeds, clean_key(key, seeds[0]), _tls.context_for(seeds[0], tls), timeout)
        super().__init__(self._sender.send, Packet)

    @contextlib.contextmanager
    def batch(self) -> Iterator[Operations]:
        """Yields an object whose operations share requests. The nodes have them all when the block has ended."""
        with contextlib.closing(Collector(self._send)) as collector:
            yield Operations(collector.add, Packet)

    def count(self, room: Hashable = None, *, namespace: str | None = None) -> Count:
        """Counts the sockets and users of a room, or of the namespace, in the whole cluster."""
        return parse_count(self._sender.query(count_query(namespace or "/", room)))

    def presence(
        self, room: Hashable = None, *, limit: int = 100, after: str | None = None, namespace: str | None = None
    ) -> Presence:
        """Lists up to `limit` users of a room, or of the namespace. `after` is the `next` of the previous page."""
        return parse_presence(self._sender.query(presence_query(namespace or "/", room, limit, after)))

    def close(self) -> None:
        """Closes the connection. A later call opens a new one."""
        self._sender.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
