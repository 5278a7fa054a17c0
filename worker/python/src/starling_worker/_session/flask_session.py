"""Flask-SocketIO's copy of `flask.session`, which handlers change, and the cookie from which it was made.

Invariant: a saved copy is restored only if the application still accepts the cookie. A new `SECRET_KEY`, an expired
cookie or a deleted server-side session therefore signs out a resumed or recovered client too.
"""

import copy
import hashlib
import importlib
from collections.abc import Mapping
from typing import Any

APP = "flask.app"
# The environ key under which Flask-SocketIO keeps a connection's copy of `flask.session`.
COPY = "saved_session"

# A key that is ignored in comparisons, because server-side sessions have it even when they are empty.
_PERMANENT = "_permanent"
_LOGIN_USER = "_user_id"


def copy_environ(environ: Mapping[str, Any]) -> dict[str, Any]:
    """Copies an environ, and also its `flask.session`, so that changes to one session do not affect the other."""
    return {name: copy.copy(value) if name == COPY else value for name, value in dict(environ).items()}


def managed(values: Mapping[Any, Any]) -> Any:
    """A connection's copy of `flask.session` with these values."""
    return importlib.import_module("flask_socketio")._ManagedSession(values)


class CookieSession:
    """The Flask session as loaded now from the handshake's cookie. The constructor runs application code."""

    __slots__ = ("_has_cookie", "_is_remembered", "_values", "digests")

    def __init__(self, environ: Mapping[str, Any]) -> None:
        flask, app = importlib.import_module("flask"), environ[APP]
        with app.request_context(dict(environ)):
            self._values = dict(flask.session)
            self._has_cookie = app.config["SESSION_COOKIE_NAME"] in flask.request.cookies
            self._is_remembered = app.config.get("REMEMBER_COOKIE_NAME", "remember_token") in flask.request.cookies
        self.digests = {
            repr(name): hashlib.sha256(repr(value).encode()).hexdigest()[:16]
            for name, value in self._values.items()
            if name != _PERMANENT
        }

    def is_void(self, earlier: Mapping[str, str] | None) -> bool:
        """Whether the cookie's session has been emptied, as by a logout.

        `earlier` has the digests of its entries from when the socket's state was saved, if known.
        """
        return not self.digests and (self._has_cookie if earlier is None else bool(earlier))

    def merge(self, saved: Mapping[Any, Any], earlier: Mapping[str, str] | None) -> Any:
        """Returns the `saved` Flask session, updated from the cookie's session.

        Only the entries that have changed there since the digests `earlier` were taken are updated.
        """
        merged = dict(saved)
        if earlier is not None:
            for name in {*saved, *self._values}:
                if earlier.get(repr(name)) != self.digests.get(repr(name)):
                    merged.pop(name, None)
                    if name in self._values:
                        merged[name] = self._values[name]
        if self._is_remembered and _LOGIN_USER not in self._values:
            # Drop the user that Flask-Login took from its remember-me cookie, so that it checks that cookie again.
            merged.pop(_LOGIN_USER, None)
        return managed(merged)
