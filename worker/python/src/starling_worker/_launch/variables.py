"""Finds the `STARLING_` variables that the application has loaded itself, and that the node therefore does not get."""

import os
import re
from typing import Any

from .wrapping import around

_NAME = re.compile("STARLING_(?!RUN)", re.IGNORECASE)

_in_files: set[str] = set()


def patch_dotenv(main: Any) -> None:
    """Records what python-dotenv reads, because pydantic-settings and `dotenv_values` do not set `os.environ`."""

    @around(main.DotEnv, "dict")
    def read(original: Any, /, *args: object, **named: object) -> object:
        values = original(*args, **named)
        _in_files.update(name for name, value in values.items() if value and _NAME.match(name))
        return values


def loaded() -> list[str]:
    """The names of the `STARLING_` variables that the application has loaded itself.

    The values can be secrets, and so are not returned.
    """
    if (given := os.environ.get("STARLING_RUN_VARIABLES")) is None:
        return []
    names = {name for name, value in dict(os.environ).items() if value and _NAME.match(name)}
    return sorted((names | _in_files).difference(given.split(",")))
