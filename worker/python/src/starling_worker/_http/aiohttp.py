"""The server of aiohttp."""

import asyncio
from importlib import import_module
from types import SimpleNamespace
from typing import Any

from .._launch.wrapping import around
from .._wire.environ import AIOHTTP, TICKET_HEADER
from . import peer
from .base import Environ, LoopServer, report

# The default of a runner.
_KEEP_ALIVE_SECONDS = 3630


class Aiohttp(LoopServer):
    name = "aiohttp"

    @classmethod
    def install(cls) -> type:
        web, unset = import_module("aiohttp.web"), import_module("aiohttp.helpers").sentinel

        @around(web.BaseRequest, "__init__")
        def create(original: Any, request: Any, message: Any, *args: object, **named: object) -> None:
            visitor = peer.parse(message.headers.get(peer.HEADER))
            if visitor:
                named.update(remote=visitor.address, scheme=visitor.scheme)
            original(request, _without(message, peer.HEADER), *args, **named)
            if visitor:
                request._cache[peer.HEADER] = visitor
                # Applications also read the address from the transport.
                extra = getattr(request.transport, "_extra", {})
                extra.update(peername=visitor.remote, sockname=visitor.local or extra.get("sockname"))

        @around(web.BaseRequest, "clone")
        def clone(original: Any, request: Any, **changes: Any) -> object:
            if peer.HEADER not in request._cache:
                return original(request, **changes)
            # A copy would otherwise have the address of the connection again.
            given = {name: value for name, value in changes.items() if value is not unset}
            copy = original(request, **{"remote": request.remote, "scheme": request.scheme} | given)
            copy._cache[peer.HEADER] = request._cache[peer.HEADER]
            return copy

        own_transport = web.BaseRequest.transport.fget

        def transport(request: Any) -> object:
            own, visitor = own_transport(request), request._cache.get(peer.HEADER)
            return _TransportView(own, visitor) if own and visitor and not hasattr(own, "_extra") else own

        web.BaseRequest.transport = property(transport)
        return report(cls, web.BaseRunner)

    def application(self) -> object:
        return getattr(self._server, "app", self._server.server)

    def is_starting(self) -> bool:
        app = getattr(self._server, "app", None)
        return app is not None and app.on_startup.frozen and not app.frozen

    def keep_alive_seconds(self) -> float:
        return float(self._server._kwargs.get("keepalive_timeout", _KEEP_ALIVE_SECONDS))

    def detach(self, environ: Environ) -> None:
        if (request := environ.get(AIOHTTP)) is not None:
            request._protocol = _ended_protocol(request.remote)
            request._message = _without(request._message, TICKET_HEADER)
            request._headers = request._message.headers
            for name in ("headers", "raw_headers"):
                request._cache.pop(name, None)

    def complete(self, environ: Environ, route: list[Any]) -> None:
        aiohttp, multidict = import_module("aiohttp"), import_module("multidict")
        pairs = [(key[5:].replace("_", "-").title(), value) for key, value in environ.items() if key[:5] == "HTTP_"]
        message = aiohttp.http.RawRequestMessage(
            method=environ["REQUEST_METHOD"],
            path=environ["RAW_URI"],
            version=aiohttp.HttpVersion11,
            headers=multidict.CIMultiDictProxy(multidict.CIMultiDict(pairs)),
            raw_headers=tuple((name.encode(), value.encode(errors="surrogateescape")) for name, value in pairs),
            should_close=False,
            compression=None,
            upgrade=False,
            chunked=False,
            url=import_module("yarl").URL(environ["RAW_URI"], encoded=True),
        )
        protocol = _ended_protocol(environ["REMOTE_ADDR"])
        request = self._server.server.request_factory(message, aiohttp.EMPTY_PAYLOAD, protocol, None, None)
        request._cache["scheme"] = environ["wsgi.url_scheme"]
        request._match_info = aiohttp.web.UrlMappingMatchInfo({}, None)
        for app in reversed(route):
            if issubclass(type(app), aiohttp.web.Application):
                request._match_info.add_app(app)
        environ[AIOHTTP] = request

    def _servers(self) -> Any:
        return [site._server for site in self._server.sites]

    def _protocol(self) -> Any:
        return self._server.server()


class _TransportView:
    """A transport of uvloop, whose own addresses cannot be changed."""

    def __init__(self, transport: Any, visitor: peer.Peer) -> None:
        self._transport = transport
        self._addresses = {"peername": visitor.remote, "sockname": visitor.local}

    def get_extra_info(self, name: str, default: object = None) -> object:
        return self._addresses.get(name) or self._transport.get_extra_info(name, default)

    def __getattr__(self, name: str) -> object:
        return getattr(self._transport, name)


def _without(message: Any, name: str) -> Any:
    if name not in message.headers:
        return message
    headers = message.headers.copy()
    del headers[name]
    raw = tuple(header for header in message.raw_headers if header[0].lower() != name.encode())
    return message._replace(headers=type(message.headers)(headers), raw_headers=raw)


def _ended_protocol(address: str) -> SimpleNamespace:
    transport = asyncio.Transport({"peername": (address, 0)})
    return SimpleNamespace(transport=transport, peername=(address, 0), sockname=None, ssl_context=None)
