"""The `starling` command on a platform for which there is no server."""

import sys
from pathlib import Path


def main() -> None:
    advice = Path(__file__).with_name("windows.txt" if sys.platform == "win32" else "from-source.txt").read_text()
    sys.exit(f"starling: starling-gateway has no server for this platform.\n{advice.rstrip()}")
