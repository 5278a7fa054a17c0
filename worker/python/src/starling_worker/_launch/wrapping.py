"""Wraps the functions of libraries, and detects that an application has replaced one, or has an old release."""

import functools
import math
import re
import sys
from collections.abc import Callable, Iterable
from typing import Any


def around(owner: object, name: str) -> Callable[[Callable[..., Any]], None]:
    """Replaces a function with the decorated one, whose first argument is the original."""

    def replace(wrapper: Callable[..., Any]) -> None:
        original = getattr(owner, name)
        setattr(owner, name, functools.wraps(original)(lambda *args, **named: wrapper(original, *args, **named)))

    return replace


def overridden(owner: object, methods: Iterable[str], libraries: tuple[str, ...]) -> str | None:
    """A reason to serve as stock, if one of the methods of an object or class is not that of the libraries."""
    for name in methods:
        method = getattr(owner, name, None)
        is_wrapped = hasattr(method, "__wrapped__") and not isinstance(owner, type) and name in vars(owner)
        if is_wrapped or (method and str(getattr(method, "__module__", None)).partition(".")[0] not in libraries):
            kind = owner if isinstance(owner, type) else type(owner)
            return f"it has its own {kind.__name__}.{name}, which would not see the node's clients"
    return None


def version_of(library: str) -> tuple[float, ...]:
    """The version of an imported library. A library without `__version__` counts as the newest."""
    return tuple(map(int, re.findall(r"\d+", _version_text(library)))) or (math.inf,)


def too_old(library: str, needed: str) -> str:
    """The message that explains why the application cannot be a worker if `library` is older than version `needed`."""
    return f"it has {library} {_version_text(library)}, and a worker needs {needed} or later"


def _version_text(library: str) -> str:
    return str(vars(sys.modules[library.lower()]).get("__version__", ""))
