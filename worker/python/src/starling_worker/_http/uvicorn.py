"""Uvicorn, also inside a worker of Gunicorn."""

import sys
from importlib import import_module
from typing import Any

from .._launch.wrapping import around
from . import peer
from .base import Environ, LoopServer, report

_HEADER = peer.HEADER.encode()


class Uvicorn(LoopServer):
    name = "Uvicorn"

    def __init__(self, server: Any) -> None:
        super().__init__(server)
        _WithPeer.wrap(server.config)

    @classmethod
    def install(cls) -> type:
        uvicorn = import_module("uvicorn")

        @around(uvicorn.Config, "load")
        def _(original: Any, config: object) -> None:
            original(config)
            _WithPeer.wrap(config)

        return report(cls, uvicorn.Server)

    def application(self) -> object:
        return getattr(self._server.config, "loaded_app", None)

    def listeners(self) -> list[Any]:
        # The hook misses a load during which the application has called `use_starling`.
        _WithPeer.wrap(self._server.config)
        return super().listeners()

    def is_starting(self) -> bool:
        lifespan = getattr(self._server, "lifespan", None)
        return lifespan is not None and not (self._server.started or lifespan.should_exit)

    def has_websockets(self) -> bool:
        return self._server.config.ws_protocol_class is not None

    def compresses_websockets(self) -> bool:
        return bool(getattr(self._server.config, "ws_per_message_deflate", True))

    def keep_alive_seconds(self) -> float:
        return float(self._server.config.timeout_keep_alive)

    def complete(self, environ: Environ, route: list[Any]) -> None:
        if scope := environ.get("asgi.scope"):
            scope["state"] = dict(getattr(self._server.lifespan, "state", {}))
            starlette = getattr(sys.modules.get("starlette.applications"), "Starlette", ())
            if apps := [each for each in route if issubclass(type(each), starlette)]:
                scope.update(app=apps[-1], router=apps[0].router)

    def _servers(self) -> Any:
        return getattr(self._server, "servers", ())

    def _protocol(self) -> Any:
        config, lifespan = self._server.config, self._server.lifespan
        # An old version has no state of the application.
        state = {"app_state": lifespan.state} if hasattr(lifespan, "state") else {}
        return config.http_protocol_class(config=config, server_state=self._server.server_state, **state)


class _WithPeer:
    """ASGI middleware that runs before Uvicorn's own for proxy headers."""

    def __init__(self, config: Any) -> None:
        self.app = config.loaded_app
        self._address = config.host, config.port

    @classmethod
    def wrap(cls, config: Any) -> None:
        if config.loaded and not isinstance(config.loaded_app, cls):
            config.loaded_app = cls(config)

    async def __call__(self, scope: Environ, receive: object, send: object) -> object:
        if values := [value for name, value in scope.get("headers", ()) if name == _HEADER]:
            scope["headers"] = [header for header in scope["headers"] if header[0] != _HEADER]
            if visitor := peer.parse(values[0].decode("latin-1")):
                if visitor.local or not scope.get("client"):
                    scope["server"] = visitor.local or self._address
                scope["client"] = visitor.remote
                scope["scheme"] = visitor.scheme if scope["type"] == "http" else visitor.scheme.replace("http", "ws")
        return await self.app(scope, receive, send)
