"""Tags the wheel with the platforms in `WHEEL_PLATFORMS`, which Hatchling has no setting for."""

import os
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class PlatformTag(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        platforms = os.environ["WHEEL_PLATFORMS"]
        build_data.update(tag=f"py3-none-{platforms}", pure_python=platforms == "any")
