"""Describes the application to the nodes.

They use this to send no clients to a process that only emits, and to refuse a server with another path.
"""

import signal
import sys
import time
from collections.abc import Callable, Iterable
from weakref import WeakKeyDictionary

from .._base.notices import Notices
from .._base.options import Options
from .._http import peer
from .._http.finder import Found
from .._link.link import Link
from .._wire import outgoing
from .._wire.convert import as_list
from .._wire.fields import Json
from .application import Application
from .site import Role, Site

# How long after it begins to serve an application may still be adding handlers, or mounting the server on a path.
_SETUP_SECONDS = 1
# The smallest WebSocket message that the node compresses. Python's servers compress all, but a node compresses each
# message separately, which gains little for a shorter one.
_COMPRESSED_BYTES = 256
_MAX_KEEP_ALIVE_SECONDS = 24 * 3600
_NO_CLIENTS = (
    "This server gets no clients, because it has no handlers, unlike the cluster's application. "
    "Use starling_worker.Emitter for a job, or set serve_clients"
)
_UNKNOWN_PATH = (
    "The path of a server on Sanic or Tornado cannot be detected, so the nodes cannot refuse another application. "
    "Pass path to use_starling"
)


class Profiler:
    def __init__(
        self, application: Application, options: Options, site: Site, has_status_handlers: Callable[[], bool]
    ) -> None:
        self._application = application
        self._has_status_handlers = has_status_handlers
        self._is_supervised = options.supervised
        self._server = application.server
        self._clients = options.serve_clients
        self._site = site
        self._node_path: str | None = None
        self._guarded = False
        self._serving_since: float | None = None
        self._is_set_up = False
        self._handles_signal = False
        self._is_closing = False
        self.lingers = False
        self._sent: WeakKeyDictionary[Link, Json] = WeakKeyDictionary()
        self._notices = Notices()

    def profile(self) -> Json:
        handlers = bool(self._server.handlers or self._server.namespace_handlers)
        site = self._site
        if site.role is Role.JOB:
            return {"handlers": False, "clients": False, "guarded": self._guarded}
        profile: Json = {"handlers": handlers, "path": site.path, "clients": self._clients, "guarded": self._guarded}
        if self._has_status_handlers():
            profile["presence"] = True
        if self.lingers:
            profile["lingers"] = True
        if self._is_supervised and site.replays:
            profile["replays"] = True
        if self._is_supervised and site.has_peer:
            profile["peer_token"] = peer.TOKEN
        # Remember that the application has had a SIGTERM handler, because the handler may remove itself when it runs.
        self._handles_signal |= self._is_supervised and signal.getsignal(signal.SIGTERM) != signal.SIG_DFL
        if self._handles_signal and not self._is_closing:
            profile["serves_after_signal"] = True
        return profile | ({"http_port": site.http_port} if site.http_port else {})

    def settings(self) -> Json:
        """The application's settings for the node of `starling start` to adopt.

        The node uses `origins` only while handshakes bypass the HTTP server.
        """
        eio = self._server.eio
        origins = eio.cors_allowed_origins
        # Let the node allow all origins if `cors_allowed_origins` is a function, because the worker calls that itself.
        # Do the same for an empty list, which turns Engine.IO's check off.
        origins = [] if origins is None else ["*"] if callable(origins) or origins == [] else as_list(origins)
        # The node needs the transports only to refuse upgrades, which the application never sees.
        transports = {} if "websocket" in eio.transports else {"transports": list(eio.transports)}
        return {
            **transports,
            **self._http_settings(),
            "path": self._site.path and "/" + self._site.path.strip("/"),
            "origins": origins,
            "allow_upgrades": bool(eio.allow_upgrades),
            "max_payload": int(min(eio.max_http_buffer_size, 2**53)),
            "ping_interval_ms": round((eio.ping_interval + eio.ping_interval_grace_period) * 1000),
            "ping_timeout_ms": round(eio.ping_timeout * 1000),
        }

    def _http_settings(self) -> Json:
        eio, found = self._server.eio, self._site.destination()
        settings: Json = {"replies": "python"}
        if eio.http_compression:
            settings["compress_polls_from"] = min(eio.compression_threshold, 2**53)
        # Engine.IO prefers gevent-websocket if it is installed, and that has no compression.
        compresses = not (self._server.async_mode == "gevent" and "geventwebsocket" in sys.modules)
        if isinstance(found, Found):
            compresses &= found.server.compresses_websockets()
            settings["keep_alive_ms"] = min(found.server.keep_alive_seconds(), _MAX_KEEP_ALIVE_SECONDS) * 1000
        if compresses:
            settings["compress_websockets_from"] = _COMPRESSED_BYTES
        return settings

    def note_hello(self, link: Link, profile: Json) -> None:
        self._sent[link] = profile

    def note_settings(self, node: Json) -> None:
        # Under `starling start`, the supervisor warns about the settings that its node does not adopt.
        if self._is_supervised:
            return
        self._node_path = node.get("path")
        self._compare_paths()
        for difference in self._application.differences(node):
            self._notices.once(f"A setting differs from that of a node: {difference}")

    def note_cluster(self, cluster: Json) -> None:
        self._guarded |= bool(cluster.get("guarded"))

    def note_closing(self, links: Iterable[Link]) -> None:
        """Reports that the worker is closing, so that a node in shutdown closes its port to new HTTP requests."""
        self._is_closing = True
        if self._handles_signal:
            self._send(self.profile(), links)

    def send_changes(self, links: Iterable[Link]) -> None:
        """Sends the nodes the application's description if it has changed.

        Called when serving begins, and at every tick.
        """
        self._serving_since = self._serving_since or time.monotonic()
        if not self._is_set_up and time.monotonic() > self._serving_since + _SETUP_SECONDS:
            self._is_set_up = True
            self._site.search_mounts()
            self._compare_paths()
            # Warn if the server runs on Sanic or Tornado, and its URL path is unknown. The framework must be imported,
            # because python-socketio can select it as `async_mode` even if the application does not use it.
            is_hidden = self._server.async_mode in sys.modules.keys() & {"sanic", "tornado"}
            if is_hidden and self._site.path is None and not self._is_supervised:
                self._notices.once(_UNKNOWN_PATH)
        profile = self.profile()
        self._send(profile, links)
        if self._is_set_up and self._guarded and profile["clients"] is None and not profile["handlers"]:
            self._notices.once(_NO_CLIENTS)

    def _send(self, profile: Json, links: Iterable[Link]) -> None:
        for link in links:
            if self._sent.get(link) != profile:
                self._sent[link] = profile
                link.send(outgoing.profile(profile))

    def _compare_paths(self) -> None:
        if self._site.path is None or self._node_path is None:
            return
        ours, theirs = self._site.path.strip("/"), self._node_path.strip("/")
        if ours != theirs:
            self._notices.once(
                f"A setting differs from that of a node: path is {ours!r} here and {theirs!r} on the node. "
                "Clients must use the node's socketio.path"
            )
