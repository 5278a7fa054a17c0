"""Notices that the application reads its client manager's rooms, which have only the sockets of this process."""

import sys
from typing import Any

_LIBRARIES = ("socketio.", "flask_socketio", "starling_worker.")


class RoomReads:
    def __init__(self) -> None:
        self._has_occurred = False

    @property
    def has_occurred(self) -> bool:
        return self._has_occurred

    def watching(self, kind: Any) -> type:
        """Returns a subclass of the client manager `kind` that records when the application reads its rooms."""

        def rooms(manager: object) -> object:
            self._note_caller()
            return vars(manager)["rooms"]

        def set_rooms(manager: object, value: object) -> None:
            vars(manager)["rooms"] = value

        def get_participants(manager: object, *args: object, **named: object) -> object:
            self._note_caller()
            return kind.get_participants(manager, *args, **named)

        return type(kind.__name__, (kind,), {"rooms": property(rooms, set_rooms), "get_participants": get_participants})

    def _note_caller(self) -> None:
        if not (self._has_occurred or str(sys._getframe(2).f_globals.get("__name__")).startswith(_LIBRARIES)):
            self._has_occurred = True
