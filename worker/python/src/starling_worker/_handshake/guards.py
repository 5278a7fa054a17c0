"""Lets the application's HTTP server, its middleware and Engine.IO decide about a handshake.

Invariant: a client is admitted only if its request has arrived in Engine.IO, or `Site.requires_guards` is false.
"""

import re
from collections.abc import Callable, Generator
from contextvars import Context, copy_context
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeVar

from .._base.notices import Notices
from .._base.options import Options
from .._http.finder import Found
from .._session.connection import Connection
from .._wire.environ import build_environ, merge_arrived, opens_websocket
from .._wire.fields import Json
from . import additions as _additions
from . import findings as _findings
from .application import Application
from .arrivals import SIBLING_HEADER, Arrivals
from .findings import Findings
from .replay import Headers, Replay, Response
from .site import Role, Site

_Result = TypeVar("_Result")
_Step = Generator[Callable[[], object], None, _Result]

_POLL_SECONDS = 0.02
# The most handshakes that are replayed through the HTTP server at once. Each uses two file descriptors.
_MAX_REPLAYS = 256
_UNAVAILABLE = Response.text(503, "the application's HTTP server did not reply")
# The response that makes the node forward the request to the application as an ordinary HTTP request.
_MISDIRECTED = Response.text(421, "")
# The response that makes the node close the client's connection without replying.
_CLOSED = Response(444, [])
# The statuses with which an HTTP server replies at a path that does not lead to this Socket.IO server.
_ELSEWHERE = (101, 200, 404)
_CORS_HEADERS = ("access-control-", "vary")
_TRANSPORT_HEADERS = ("content-type", "date", "sec-websocket-", SIBLING_HEADER)


@dataclass(frozen=True)
class Accepted:
    environ: dict[str, Any]
    headers: Headers = field(default_factory=list)
    additions: str | None = None
    """What the middleware has changed in the request, encoded.

    If the client moves to another worker, that worker applies these changes instead of running the middleware again.
    """
    findings: Findings = field(default_factory=Findings)


class Guards:
    """Runs the application's checks on handshakes.

    The methods yield each call into the application for the caller to make, and run without the worker's lock.
    """

    def __init__(self, application: Application, options: Options, site: Site) -> None:
        self.arrivals = Arrivals(application.server.eio, lambda: site.awaits_address)
        self._application = application
        self._server = application.server
        self._options = options
        self._site = site
        self._has_arrived = False
        self._notices = Notices()

    def check(self, connection: Connection, request: Json, additions: str | None) -> _Step[Accepted | Response]:
        """Decides about a handshake.

        For a connection that has moved here, `additions` can hold the saved changes of the previous worker's
        middleware, which then does not run again.
        """
        while self._site.may_get_server() or len(self.arrivals) >= _MAX_REPLAYS:
            # Give up if the connection has ended meanwhile. One that is moving here from another worker is an
            # exception, because it may still have events for the application.
            if connection.ended and not request.get("resumed"):
                return _UNAVAILABLE
            yield partial(self._server.sleep, _POLL_SECONDS)
        to = self._site.destination()
        if self._site.role is Role.JOB:
            return _UNAVAILABLE
        if additions is not None:
            return (yield from _call(partial(self._accept_moved, request, to, additions)))
        if to is None:
            return (yield from self._without_middleware(connection, request, None, _UNAVAILABLE))
        replay = yield from self._replay(connection, request, to, isinstance(to, int) or to.server.has_websockets())
        if (response := replay.response) is None:
            if request.get("own_options") and isinstance(replay.error, ConnectionResetError):
                return _CLOSED
            cause = f"the HTTP server did not reply to a handshake ({type(replay.error).__name__})"
            is_expected = self._options.supervised and (self._has_arrived or self._site.is_mounted())
            if isinstance(replay.error, ConnectionRefusedError) and not is_expected:
                return (yield from self._unchecked(connection, request, cause, _UNAVAILABLE))
            self._notices.count(f"A client is refused, because {cause}")
            return _UNAVAILABLE
        if not (replay.is_decided or _has_arrived(replay)):
            return (yield from self._not_arrived(connection, request, response, to))
        self._has_arrived = True
        if _has_arrived(replay) and response.status < 300:
            return (yield from _call(partial(self._accept, connection, replay, response, to)))
        return _refusal(request, response)

    def _not_arrived(
        self, connection: Connection, request: Json, response: Response, to: Found | int
    ) -> _Step[Accepted | Response]:
        refusal = _refusal(request, response)
        if request.get("other_path"):
            return _MISDIRECTED if response.status in _ELSEWHERE else refusal
        if 300 <= response.status < 400 and not self._options.supervised:
            cause = "the HTTP server redirects the handshake (for https, set server.trusted_proxies on the nodes)"
            return (yield from self._unchecked(connection, request, cause, refusal))
        if self._has_arrived:
            return refusal
        is_mounted = self._site.is_mounted()
        # Treat the HTTP server's response as a refusal only if it is the server that hosts Socket.IO. Without
        # `starling start`, a server with no known route to Socket.IO may be unrelated, such as one for a health check.
        if is_mounted and (self._options.supervised or isinstance(to, int) or to.route):
            if response.status == 404 and not self._options.supervised:
                self._notices.count("The HTTP server replies 404 to a handshake: pass the full path to use_starling")
            return refusal
        if opens_websocket(request) and response.status in (403, 500):
            # Repeat the request as plain HTTP to learn the real status, because ASGI has no 404 for a WebSocket.
            plain = yield from self._replay(connection, request, to, upgrades=False)
            response = plain.response if plain.response and not _has_arrived(plain) else response
        if response.status in ((404,) if is_mounted else _ELSEWHERE):
            cause = "the Socket.IO server is not mounted in this process's HTTP server"
            return (yield from self._without_middleware(connection, request, cause, refusal))
        return refusal

    def _replay(self, connection: Connection, request: Json, to: Found | int, upgrades: bool) -> _Step[Replay]:
        server = to if isinstance(to, int) else to.server
        replay = Replay(request, self._url(request), connection.eio_sid, server, upgrades)
        with self.arrivals.expecting(replay):
            yield replay.run_async if self._server.is_asyncio_based() else replay.run
        return replay

    def _url(self, request: Json) -> str:
        """The handshake's URL as the application expects it.

        It has the application's path, which can differ from the node's, and `EIO=4`, because the node translates for
        clients of Engine.IO 3.
        """
        path, _, query = request["url"].partition("?")
        if self._site.path and not request.get("other_path"):
            own, path = f"/{self._site.path.strip('/')}/".replace("//", "/"), path.removesuffix("/") + "/"
            path = path if own in path else own
        return f"{path}?{re.sub('(?<![^&])EIO=3(?![^&])', 'EIO=4', query)}"

    def _accept(self, connection: Connection, replay: Replay, response: Response, to: Found | int) -> Accepted:
        request = replay.request
        headers = _without(response.headers, _TRANSPORT_HEADERS + (() if request.get("cors") else _CORS_HEADERS))
        if request.get("own_options") and opens_websocket(request) and not self._server.is_asyncio_based():
            # Drop the response headers that middleware has added. A stock WSGI server would not send them either,
            # because its reply to a WebSocket upgrade bypasses `start_response`.
            headers = []
        if replay.arrival is None:
            self._notices.once(
                "Another process on the same port has checked a handshake, so what middleware adds to the request is "
                "missing. Give each process its own port"
            )
            arrived, context = self._build(request), Context()
        else:
            arrived, context = replay.arrival
        has_peer = replay.is_unchanged or not (isinstance(to, int) or self._server.is_asyncio_based())
        environ = merge_arrived(self._build(request), arrived, has_peer) | dict(self._options.environ)
        if not isinstance(to, int):
            to.server.detach(environ)
        variables = _enter(context)
        is_compared = request.get("compare") and not request.get("resumed")
        if not (connection.link.resumes or is_compared):
            return Accepted(environ, headers)
        _complete(to, plain := self._build(request))
        findings = Findings()
        if is_compared:
            findings = _findings.of_changes(plain, environ, variables) if replay.arrival else _findings.incomparable()
            findings = findings._replace(guarded=replay.has_passed_middleware)
        additions = self._save(plain, environ, variables) if connection.link.resumes else None
        return Accepted(environ, headers, additions, findings)

    def _save(self, plain: dict[str, Any], environ: dict[str, Any], variables: dict[str, object]) -> str | None:
        try:
            if variables:
                raise ValueError(f"it sets the context variable {min(variables)}")
            return _additions.encode(plain, environ)
        except ValueError as error:
            self._notices.once(
                f"HTTP middleware runs again when a client moves: its result cannot be saved, as {error}"
            )
            return None

    def _accept_moved(self, request: Json, to: Found | int | None, additions: str) -> Accepted | Response:
        environ = self._build(request)
        _additions.apply(additions, environ, partial(_complete, to))
        return self._check_options(environ, request, node_has_checked=True) or Accepted(environ, [], additions)

    def _unchecked(
        self, connection: Connection, request: Json, cause: str, refusal: Response
    ) -> _Step[Accepted | Response]:
        """Refuses a handshake that the HTTP server has not passed to Engine.IO, unless `require_guards` is false."""
        if self._options.require_guards is None:
            self._notices.count(f"A client is refused, because {cause}")
            return refusal
        return (yield from self._without_middleware(connection, request, cause, refusal))

    def _without_middleware(
        self, connection: Connection, request: Json, cause: str | None, refusal: Response
    ) -> _Step[Accepted | Response]:
        """Decides about a handshake that cannot pass through the HTTP middleware.

        `cause` is the reason for the log, or None if the process has no HTTP server, which `Site` logs.
        """
        if request.get("other_path") and not request.get("resumed"):
            return _MISDIRECTED
        if self._site.requires_guards:
            self._notices.count(f"A client is refused, because {cause or 'no HTTP server runs'}")
            return refusal
        if cause:
            self._notices.count(f"A client is admitted without the application's HTTP middleware, because {cause}")

        def accept() -> Accepted | Response:
            environ = self._build(request)
            headers = [] if opens_websocket(request) else self.arrivals.cookie(connection.eio_sid)
            headers += self._server.eio._cors_headers(environ) if request.get("cors") else []
            return self._check_options(environ, request, not request.get("cors")) or Accepted(environ, headers)

        return (yield from _call(accept))

    def _check_options(self, environ: dict[str, Any], request: Json, node_has_checked: bool) -> Response | None:
        """Applies Engine.IO's origin and transport checks to a request that bypasses Engine.IO.

        Returns the refusal, if any.
        """
        eio, origin = self._server.eio, environ.get("HTTP_ORIGIN")
        if origin and eio.cors_allowed_origins != []:
            allowed = self.arrivals.origins(environ, node_has_checked)
            if allowed is not None and origin not in allowed:
                return Response.text(400, '"Not an accepted origin."')
        return None if request["transport"] in eio.transports else Response.text(400, '"Invalid transport"')

    def _build(self, request: Json) -> dict[str, Any]:
        return {**build_environ(request, self._server.async_mode), **self._application.environ, **self._options.environ}


def _call(decide: Callable[[], Accepted | Response]) -> _Step[Accepted | Response]:
    """Yields `decide` for the caller to run, because it can run application code. An exception refuses the client."""
    verdicts: list[Accepted | Response] = [Response.text(400, '"Bad Request"')]
    yield lambda: verdicts.append(decide())
    return verdicts[-1]


def _complete(to: Found | int | None, environ: dict[str, Any]) -> None:
    if isinstance(to, Found):
        to.server.complete(environ, to.route)


def _enter(context: Context) -> dict[str, object]:
    """Gives the connection's handlers the context variables that middleware has set, and returns them by name."""
    ours = copy_context()
    added = [each for each, value in context.items() if each not in ours or ours[each] is not value]
    for variable in added:
        variable.set(context[variable])
    # Leave out the context variable of `decimal`, which that module sets itself at its first use.
    return {each.name: context[each] for each in added if type(context[each]).__module__ != "decimal"}


def _has_arrived(replay: Replay) -> bool:
    headers = replay.response.headers if replay.response and replay.can_reach_sibling else ()
    return bool(replay.arrival) or any(
        (name.lower(), value) == (SIBLING_HEADER, replay.ticket) for name, value in headers
    )


def _refusal(request: Json, response: Response) -> Response:
    if response.status == 101:
        return Response.text(403, "")
    return Response(
        response.status, _without(response.headers, () if request.get("cors") else _CORS_HEADERS), response.body
    )


def _without(headers: Headers, prefixes: tuple[str, ...]) -> Headers:
    return [header for header in headers if not header[0].lower().startswith(prefixes)]
