"""What the hooks have seen in this process. A search of the heap would miss it after `gc.freeze()`."""

from typing import Any
from weakref import WeakKeyDictionary

servers: WeakKeyDictionary[Any, None] = WeakKeyDictionary()
"""The Socket.IO servers, oldest first."""

paths: set[str] = set()
"""The paths at which the application has mounted them."""

front: list[object] = []
"""The HTTP server whose address the node has, and the objects that lead from it to Socket.IO."""

processes = 1
"""How many processes of the application Gunicorn or Uvicorn is configured to run."""
