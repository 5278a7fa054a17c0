"""Follows this process's HTTP server, and decides from it whether the process takes clients.

Invariants:
- A process whose HTTP server is still starting admits no client, because its middleware could not run.
- A descendant of the application's process takes clients only if it serves the application itself.
"""

import os
import time
from enum import Enum, auto

from .._base.notices import Notices
from .._base.options import Options
from .._http import ports
from .._http.finder import Finder, Found, unsupported_name
from .._http.mounts import Mounts
from .._launch import records
from .application import Application

# How long handshakes wait after `use_starling` for a script to mount its server, and then to start an HTTP server.
_MOUNT_SECONDS = 0.1
_LISTEN_SECONDS = 3
_WARN_SECONDS = 5


class Role(Enum):
    STARTING = auto()
    SERVING = auto()
    JOB = auto()
    """The process only emits: it gets no clients and no HTTP requests."""


class Site:
    """Tracks this process's HTTP server.

    `update` performs I/O, so only the periodic tick calls it, without the lock.
    """

    def __init__(self, application: Application, options: Options) -> None:
        self._application = application
        self._options = options
        self._mounts = Mounts(application.server)
        self._is_descendant = _is_descendant() and not (options.serve_clients or options.automatic)
        self._needs_pages = ports.has_private()
        self._finder = Finder(application.server, options.http_port)
        self._role = Role.JOB if self._is_descendant else Role.SERVING
        self._found: Found | None = None
        self._http_port = options.http_port
        self._has_port = False
        self._has_peer = False
        self._since: float | None = None
        self._has_searched_again = False
        self._is_waiting = False
        self._has_stopped = False
        self._notices = Notices()

    @property
    def role(self) -> Role:
        return self._role

    @property
    def path(self) -> str | None:
        """The URL path of the Socket.IO server. Unless it was configured, it lacks a framework's mount prefix."""
        return self._application.path or self._mounts.path

    @property
    def http_port(self) -> int | None:
        return self._http_port

    @property
    def has_peer(self) -> bool:
        """Whether the HTTP server takes the client's address from the header that the node adds to requests."""
        return self._has_peer

    @property
    def replays(self) -> bool:
        return bool(self._found or self._has_port) and self.is_mounted()

    @property
    def awaits_address(self) -> bool:
        """Whether the application has called `use_starling` before the node has taken its HTTP server's address."""
        return self._needs_pages and not records.front and self._role is not Role.SERVING

    @property
    def requires_guards(self) -> bool:
        """Whether a client is refused if no HTTP server of this process can check its handshake."""
        return not self._is_standalone() if self._options.require_guards is None else self._options.require_guards

    def start(self) -> None:
        self._finder.start()
        needs_server = self._needs_pages or self.requires_guards or self._finder.is_starting()
        if needs_server and not self._is_descendant:
            self._role = Role.STARTING
            self._mark_descendants()

    def stop(self) -> None:
        """Stops tracking the HTTP server, and lets child processes, such as a reloader's, serve the application."""
        self._has_stopped = True
        self._finder.stop()
        if os.environ.get(ports.OWNER) == str(os.getpid()):
            del os.environ[ports.OWNER]

    def become_job(self) -> None:
        self._role = Role.JOB
        self.stop()

    def note_serving(self) -> None:
        self._since = time.monotonic()

    def note_waiting(self) -> None:
        """Records that the application has called `wait`, and so is not about to start an HTTP server."""
        self._is_waiting = True

    def follow(self, http_port: int) -> None:
        """Adopts the HTTP server on this port, which began to listen before the application mounted Socket.IO."""
        self._http_port = http_port
        self._finder.follow(http_port)

    def search_mounts(self) -> None:
        if not self._mounts.exist:
            self._mounts = Mounts(self._application.server)

    def destination(self) -> Found | int | None:
        """Where a handshake goes: into a server of this process, or to the port of an unsupported one."""
        # A server stops listening before its shutdown hook closes the worker, and still takes connections until then.
        best, last = self._finder.best(), self._found
        found = self._found = last if best is None or (last and last.route and not best.route) else best
        if self._has_port and not (found and (found.route or self._finder.has_pages(found))):
            return self._http_port
        return found

    def is_mounted(self) -> bool:
        """Whether the application visibly passes requests to the Socket.IO server."""
        is_sanic = self._has_port and self._application.server.async_mode == unsupported_name() == "sanic"
        return self._mounts.exist or is_sanic or bool(self._found and self._found.route)

    def may_get_server(self) -> bool:
        """Whether a handshake should wait for an HTTP server that the application may be about to start."""
        destination = self.destination()
        if self._needs_pages or isinstance(destination, int) or (destination and destination.route):
            return False
        if self._finder.is_starting() or self._age() < _MOUNT_SECONDS:
            return self._age() < _LISTEN_SECONDS or self._mounts.exist
        if not self._has_searched_again:
            self._has_searched_again = True
            self.search_mounts()
        return self._mounts.exist and not self._is_waiting and self._age() < _LISTEN_SECONDS

    def update(self) -> None:
        if self._since is None or self._has_stopped:
            return
        if self._is_descendant and not self._serves_as_descendant():
            return
        port = self._options.http_port
        self._has_peer = self._has_peer or self._finder.pages_have_peer()
        # Check whether an unsupported HTTP server listens on `http_port`. Skip that under `starling start`, where a
        # supported server gets the port a moment before it runs there.
        if port and not (self._needs_pages or self._has_peer or self._has_port or self._finder.is_starting()):
            # Look for a supported HTTP server again after testing the port, because one can begin to listen on another
            # thread meanwhile.
            is_own = ports.is_in_this_process(port) and ports.is_open(port)
            self._has_port = is_own and not (self._finder.is_starting() or self._finder.pages_have_peer())
        destination = self.destination()
        if self._has_peer if self._needs_pages else destination:
            self._role = Role.SERVING
            self._mark_descendants()
        elif self._role is Role.STARTING or self._needs_pages:
            self._continue_without_server()
        if self._role is Role.SERVING:
            self._report_guards(destination)

    def _mark_descendants(self) -> None:
        """Sets the environment variable by which child processes recognize that this process serves the application.

        It is not set if this process has only an unrelated HTTP server, because its children may be the real workers.
        """
        if self._needs_pages or self.is_mounted():
            os.environ[ports.OWNER] = str(os.getpid())

    def _serves_as_descendant(self) -> bool:
        """Whether this descendant of the application's process serves the application on its own HTTP server.

        A forked child's copies of its parent's server and port do not count: they lead to the parent's Socket.IO
        server.
        """
        found = self._finder.best()
        if found and found.route and (self._finder.has_pages(found) or not self._needs_pages):
            return True
        if self._role is Role.JOB and self._is_waiting and self._options.serve_clients is None:
            self._notices.once(
                "This process gets no clients, because a worker with an HTTP server has started it. "
                "To give it clients without that server's middleware, pass serve_clients=True"
            )
        return False

    def _continue_without_server(self) -> None:
        options, is_late = self._options, self._age() > _WARN_SECONDS
        if self._role is Role.SERVING or self._finder.is_starting():
            return
        if not self._needs_pages:
            if not self.requires_guards and (self._is_standalone() or is_late):
                self._role = Role.SERVING
            elif is_late:
                remedy = "" if options.require_guards else ". To serve without one, call wait() on the worker"
                self._notices.once(f"This worker gets no clients, because {_no_server(options.http_port)}{remedy}")
        elif options.serve_clients and ports.is_open(options.http_port or 0):
            if not options.require_guards:
                self._role = Role.SERVING
            elif is_late:
                self._role = Role.JOB
                self._notices.once("This process gets no clients, because another one serves the application's pages")

    def _report_guards(self, destination: Found | int | None) -> None:
        if isinstance(destination, int):
            self._notices.once(
                f"Starling cannot give {unsupported_name() or 'this HTTP server'} the visitor's address. Middleware "
                "sees pages and handshakes arrive from this machine, so a check of addresses must use X-Forwarded-For"
            )
        elif destination is None and not self.may_get_server() and (self._mounts.exist or unsupported_name()):
            cause = _no_server(self._options.http_port)
            result = "refused" if self.requires_guards else "admitted without the application's HTTP middleware"
            self._notices.once(f"Clients are {result}: {cause}")

    def _is_standalone(self) -> bool:
        """Whether there is evidence that the application is meant to run without an HTTP server."""
        return self._is_waiting or bool(self._options.serve_clients) or not self._mounts.exist

    def _age(self) -> float:
        return 0 if self._since is None else time.monotonic() - self._since


def _is_descendant() -> bool:
    return os.environ.get(ports.OWNER, str(os.getpid())) != str(os.getpid())


def _no_server(http_port: int | None) -> str:
    if http_port:
        return f"this process does not listen on its http_port, {http_port}"
    if name := unsupported_name():
        return f"handshakes reach {name} only through its port, so pass http_port to use_starling"
    return "no supported HTTP server runs in this process. For another one, pass http_port to use_starling"
