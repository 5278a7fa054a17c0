"""The arguments and results of `count` and `presence`."""

import json
from collections.abc import Hashable
from dataclasses import dataclass
from typing import Any, NamedTuple
from urllib.parse import urlencode

from .convert import check_namespace, room_name
from .fields import Json, utf8

_MAX_LIMIT = 1000


@dataclass(frozen=True)
class Count:
    """The sockets of a room, and the distinct users among them. `complete` is false if a node did not reply."""

    sockets: int
    users: int
    complete: bool


@dataclass(frozen=True)
class PresentUser:
    """A user, the `info` of one of its sockets, and the number of its sockets in the room."""

    user: str
    info: Any
    sockets: int


@dataclass(frozen=True)
class Presence:
    """A page of a room's users, sorted by user. `next` is the `after` of the next page, or None on the last."""

    users: tuple[PresentUser, ...]
    next: str | None
    complete: bool


class Query(NamedTuple):
    """A `count` query or, with a `limit`, a `presence` query for one page of users."""

    namespace: str
    room: str | None
    limit: int | None = None
    after: str | None = None

    def fields(self) -> Json:
        return {name: value for name, value in self._asdict().items() if value is not None}

    def path(self, timeout_ms: int) -> str:
        """The path and query string of this query in the node's HTTP API."""
        parameters = {"cursor" if name == "after" else name: value for name, value in self.fields().items()}
        return f"/api/{'users' if self.limit else 'count'}?{urlencode(parameters)}&timeout_ms={timeout_ms}"


def count_query(namespace: str, room: Hashable) -> Query:
    """Validates the arguments, because a node ends a link that carries a malformed frame."""
    check_namespace(namespace)
    if not isinstance(room, Hashable):
        raise TypeError(f"room must be one room, not a {type(room).__name__}")
    return Query(utf8(namespace).decode(), None if room is None else utf8(room_name(room)).decode())


def presence_query(namespace: str, room: Hashable, limit: int, after: str | None) -> Query:
    if type(limit) is not int or not 1 <= limit <= _MAX_LIMIT:
        raise ValueError(f"limit must be an integer from 1 to {_MAX_LIMIT}")
    if not isinstance(after, str | None):
        raise TypeError("after must be the `next` of an earlier page")
    return count_query(namespace, room)._replace(limit=limit, after=utf8(after).decode() if after else None)


def parse_count(reply: Json) -> Count:
    return Count(reply["sockets"], reply["users"], reply["complete"])


def parse_presence(reply: Json) -> Presence:
    # Copy deeply, because several calls can share one reply, and each caller may modify its `info`.
    entries = json.loads(json.dumps(reply["users"]))
    users = tuple(PresentUser(each["user"], each.get("info"), each["sockets"]) for each in entries)
    return Presence(users, reply.get("next"), reply["complete"])
