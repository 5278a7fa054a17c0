"""Which broadcasts the nodes store. Their settings differ during a rolling deploy.

A room has a history if any node gives it one, because the new code may already use it. An event is replayed only if all
nodes name it, because the clients of another node would not be recognized when they reconnect. A retained event
takes the same path, and the node stores it apart.
"""

import re
from collections.abc import Container, Iterable, Sequence

from .convert import is_socket_id
from .fields import Json


def _compile(patterns: Iterable[str]) -> list[re.Pattern[str]]:
    return [re.compile(".*".join(map(re.escape, each.split("*"))), re.DOTALL) for each in patterns]


def _matches(patterns: list[re.Pattern[str]], room: str) -> bool:
    return any(pattern.fullmatch(room) for pattern in patterns)


def _shared(replays: Sequence[Json], key: str) -> set[str]:
    return set.intersection(*(set(each[key]) for each in replays)) if replays else set()


class StorageRules:
    def __init__(self) -> None:
        self._by_node: dict[object, Json] = {}
        self._history: list[re.Pattern[str]] = []
        self._events: set[str] = set()
        # The `replay.rooms` of each node that has any.
        self._replay_rooms: list[list[re.Pattern[str]]] = []

    def add(self, node: object, settings: Json) -> None:
        self._by_node[node] = settings
        self._combine()

    def retain(self, present: Container[object]) -> None:
        """Forgets the nodes that have left the cluster."""
        self._by_node = {node: settings for node, settings in self._by_node.items() if node in present}
        self._combine()

    def has_history(self, room: str) -> bool:
        return _matches(self._history, room)

    def replays(self, room: str | None) -> bool:
        """Whether a room has a replay or, without a room, the namespace."""
        if not self._events or room == "":
            return False
        if room is None:
            return not self._replay_rooms
        return not self.has_history(room) and all(_matches(patterns, room) for patterns in self._replay_rooms)

    def is_for_replay(self, event: object, rooms: Sequence[str], skipped: Sequence[str]) -> bool:
        # The member of a string enum equals its value, which `str` does not return.
        if (event if isinstance(event, str) else str(event)) not in self._events:
            return False
        is_simple = len(rooms) <= 1 and len(skipped) <= 1 and all(map(is_socket_id, skipped))
        return is_simple and self.replays(rooms[0] if rooms else None)

    def _combine(self) -> None:
        self._history = _compile({pattern for settings in self._by_node.values() for pattern in settings["history"]})
        replays = [settings["replay"] for settings in self._by_node.values()]
        self._events = _shared(replays, "events") | _shared(replays, "retain")
        self._replay_rooms = [_compile(each["rooms"]) for each in replays if each["rooms"]]
