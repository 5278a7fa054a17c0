"""Checks the members of python-socketio and python-engineio that this package uses or replaces.

With other parameters, a call could fail for every event, or take one argument for another.
"""

import functools
import inspect
from typing import Any

from .._base.errors import StarlingError
from .._launch.placement import NEEDS_VERSION

_LIBRARIES = ("socketio", "engineio")
_ATTRIBUTES = (
    "_binary_packet",
    "environ",
    "not_handled",
    "packet_class",
    "eio.sockets",
    "eio.transports",
    "manager.callbacks",
    "manager.rooms",
)
# The parameters of each method in the supported releases. A final `...` allows further optional parameters, for a
# method that this package only calls, or whose replacement passes them on.
_METHODS = {
    "_handle_disconnect": ("eio_sid namespace", "eio_sid namespace reason ..."),
    "_handle_eio_connect": ("eio_sid environ ...",),
    "_handle_eio_disconnect": ("eio_sid", "eio_sid reason ..."),
    "_handle_eio_message": ("eio_sid data ...",),
    "_handle_event": ("eio_sid namespace id data ...",),
    "_handle_event_internal": ("server sid eio_sid data namespace id ...",),
    "_send_packet": ("eio_sid pkt",),
    "_trigger_event": ("event namespace *args",),
    "emit": ("event data to room skip_sid namespace callback ignore_queue",),
    "start_background_task": ("target *args **kwargs",),
    "eio._cors_allowed_origins": ("environ",),
    "eio._cors_headers": ("environ",),
    "eio._generate_sid_cookie": ("sid attributes ...",),
    "eio._handle_connect": ("environ transport ...", "environ start_response transport ..."),
    "eio._ok": ("...",),
    "eio._trigger_event": ("event *args ...",),
    "eio._unauthorized": ("message ...",),
    "eio.generate_id": ("",),
    "manager._generate_ack_id": ("sid callback ...",),
    "manager.basic_close_room": ("room namespace ...",),
    "manager.basic_disconnect": ("sid namespace **kwargs",),
    "manager.basic_enter_room": ("sid namespace room eio_sid",),
    "manager.basic_leave_room": ("sid namespace room",),
    "manager.can_disconnect": ("sid namespace",),
    "manager.close_room": ("room namespace",),
    "manager.disconnect": ("sid namespace **kwargs",),
    "manager.emit": (
        "event data namespace room skip_sid callback **kwargs",
        "event data namespace room skip_sid callback to **kwargs",
    ),
    "manager.enter_room": ("sid namespace room eio_sid",),
    "manager.get_rooms": ("sid namespace",),
    "manager.leave_room": ("sid namespace room",),
    "manager.pre_disconnect": ("sid namespace",),
}
_PREFIXES: dict[object, str] = {inspect.Parameter.VAR_POSITIONAL: "*", inspect.Parameter.VAR_KEYWORD: "**"}


def check_members(server: Any) -> None:
    """Raises `StarlingError` if the server's libraries lack a member, or if a method has unknown parameters."""
    if missing := [path for path in (*_ATTRIBUTES, *_METHODS) if not _has(server, path)]:
        raise StarlingError("unsupported", f"{NEEDS_VERSION}, and this one lacks {', '.join(missing)}")
    changed = []
    for path, known in _METHODS.items():
        *owners, name = path.split(".")
        parameters = _parameters(functools.reduce(getattr, owners, server), name)
        if parameters is not None and not any(_matches(parameters, each.split()) for each in known):
            changed.append(f"{path}({', '.join(map(_name, parameters))})")
    if changed:
        problem = f"the installed python-socketio or python-engineio has changed {' and '.join(changed)}"
        raise StarlingError("unsupported", f"{problem}: upgrade starling-worker, or downgrade that library")


def _has(owner: object, path: str) -> bool:
    name, _, rest = path.partition(".")
    return hasattr(owner, name) and (not rest or _has(getattr(owner, name), rest))


def _parameters(owner: object, name: str) -> list[inspect.Parameter] | None:
    """The parameters of the library's own method after `self`, or None if other code has replaced it for good."""
    for kind in type(owner).__mro__:
        if kind.__module__.partition(".")[0] in _LIBRARIES and name in vars(kind):
            method = inspect.unwrap(vars(kind)[name])
            is_own = getattr(method, "__globals__", {}).get("__name__") == kind.__module__
            return [*inspect.signature(method).parameters.values()][1:] if is_own else None
    return None


def _matches(parameters: list[inspect.Parameter], known: list[str]) -> bool:
    names = [*map(_name, parameters)]
    if known[-1:] != ["..."]:
        return names == known
    count = len(known) - 1
    are_optional = all(each.default is not each.empty or each.kind in _PREFIXES for each in parameters[count:])
    return are_optional and names[:count] == known[:count]


def _name(parameter: inspect.Parameter) -> str:
    return _PREFIXES.get(parameter.kind, "") + parameter.name
