"""What events have assigned in a socket's sessions and environ, for a move to the worker of a routing key.

That worker runs the connect handler as for a new client, and then repeats the assignments.
"""

from collections.abc import Collection, MutableMapping
from typing import Any

from .._base.notices import Notices
from .._wire import state as _state
from . import flask_session
from .connection import Socket

# An application may derive the names from its clients' input.
_MAX_REPORTED = 100

Assigned = list[list[Any]]
"""Each entry has a table's name and a name in that table, and then the new value unless the name was removed."""


class Assignments:
    def __init__(self, server: Any) -> None:
        self._server = server
        self._reported: set[str] = set()
        self._notices = Notices()

    def note_connected(self, socket: Socket, assigned: Assigned) -> None:
        """Records a socket as its connect handler has left it.

        Then repeats the assignments of its previous worker, except those that refer to what has stayed there.
        """
        names = {_folded(name) for name in socket.connection.left_behind}
        socket.first_values = {place: _encoded(value) for place, value in self._values(socket).items()}
        for table, name, *value in assigned:
            if not value:
                self._table(socket, table).pop(name, None)
            elif not _mentions(value, names):
                self._table(socket, table)[name] = value[0]

    def of(self, socket: Socket) -> Assigned:
        """The assignments since the connect handler."""
        first = socket.first_values or {}
        values = self._values(socket)
        assigned: Assigned = [[*place] for place in first if place not in values]
        for place, value in values.items():
            encoded = _encoded(value)
            if place in first and first[place] == encoded:
                continue
            if encoded is None:
                self._warn(f"{place[1]!r} in the {place[0]} is no plain data, so it does not move to another worker")
            else:
                assigned.append([*place, value])
        return assigned

    def _values(self, socket: Socket) -> dict[tuple[str, str], object]:
        environ = dict(self._server.environ.get(socket.connection.eio_sid, {}))
        tables = {
            "session": socket.connection.sessions.get(socket.namespace),
            "Flask session": environ.pop(flask_session.COPY, None),
            # Servers and frameworks use names in upper case, and names with a dot.
            "environ": {name: value for name, value in environ.items() if _is_applications(name)},
        }
        entries = {table: dict(values) for table, values in tables.items() if isinstance(values, MutableMapping)}
        return {(table, name): value for table, values in entries.items() for name, value in values.items()}

    def _table(self, socket: Socket, table: str) -> MutableMapping[str, object]:
        environ = self._server.environ.get(socket.connection.eio_sid, {})
        if table == "session":
            found = socket.connection.sessions.setdefault(socket.namespace, {})
        elif table == "Flask session":
            found = environ.setdefault(flask_session.COPY, flask_session.managed({}))
        else:
            found = environ
        return found if isinstance(found, MutableMapping) else {}

    def _warn(self, message: str) -> None:
        if len(self._reported) < _MAX_REPORTED:
            self._reported.add(message)
            self._notices.once(message)


def _is_applications(name: object) -> bool:
    return isinstance(name, str) and "." not in name and not name.isupper()


def _encoded(value: object) -> bytes | None:
    try:
        return _state.encode({"": value})
    except ValueError:
        return None


def _folded(text: str) -> str:
    return text.strip().lower()


def _mentions(value: object, names: Collection[str]) -> bool:
    if isinstance(value, dict):
        return _mentions(list(value.items()), names)
    if isinstance(value, list | tuple | set | frozenset):
        return any(_mentions(item, names) for item in value)
    return value is not None and not isinstance(value, bool | bytes) and _folded(str(value)) in names
