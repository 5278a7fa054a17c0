"""Decides which broadcasts the nodes store. The nodes' settings can differ during a rolling deploy.

A room has a history if any node's settings give it one, because the new release of the application may already use it.
An event is stored for replay to joining sockets only if all nodes list its name. A node without that setting could not
work out which stored events a reconnecting client already has. The same rule applies to retained events, which nodes
store separately.
"""

import re
from collections.abc import Container, Iterable, Sequence

from .fields import Json


def _compile(patterns: Iterable[str]) -> list[re.Pattern[str]]:
    return [re.compile(".*".join(map(re.escape, each.split("*"))), re.DOTALL) for each in patterns]


def _matches(patterns: list[re.Pattern[str]], room: str) -> bool:
    return any(pattern.fullmatch(room) for pattern in patterns)


def _name(event: object) -> str:
    # Return a string enum's member as it is: it equals its value, whereas `str` would return its qualified name.
    return event if isinstance(event, str) else str(event)


def _shared(replays: Sequence[Json], key: str) -> set[str]:
    return set.intersection(*(set(each[key]) for each in replays)) if replays else set()


class StorageRules:
    def __init__(self) -> None:
        self._by_node: dict[object, Json] = {}
        self._history: list[re.Pattern[str]] = []
        self._events: set[str] = set()
        # The event names in `_events` that are in `replay.retain`: a room's latest such event is sent at every join.
        self._retained: set[str] = set()
        # The `replay.rooms` of each node that has any.
        self._replay_rooms: list[list[re.Pattern[str]]] = []

    def add(self, node: object, settings: Json) -> None:
        self._by_node[node] = settings
        self._combine()

    def retain(self, present: Container[object]) -> None:
        """Forgets the nodes that have left the cluster."""
        self._by_node = {node: settings for node, settings in self._by_node.items() if node in present}
        self._combine()

    @property
    def has_replay(self) -> bool:
        return bool(self._events)

    def has_history(self, room: str) -> bool:
        return _matches(self._history, room)

    def replays(self, room: str | None) -> bool:
        """Whether stored events are replayed to a socket that joins `room` or, if that is None, the namespace."""
        if not self._events or room == "":
            return False
        if room is None:
            return not self._replay_rooms
        return not self.has_history(room) and all(_matches(patterns, room) for patterns in self._replay_rooms)

    def is_for_replay(self, event: object, rooms: Sequence[str]) -> bool:
        """Whether a broadcast of this event to all members of these rooms is stored for replay."""
        return _name(event) in self._events and len(rooms) <= 1 and self.replays(rooms[0] if rooms else None)

    def retains(self, event: object) -> bool:
        return bool(self._retained) and _name(event) in self._retained

    def _combine(self) -> None:
        self._history = _compile({pattern for settings in self._by_node.values() for pattern in settings["history"]})
        replays = [settings["replay"] for settings in self._by_node.values()]
        self._retained = _shared(replays, "retain")
        self._events = _shared(replays, "events") | self._retained
        self._replay_rooms = [_compile(each["rooms"]) for each in replays if each["rooms"]]
