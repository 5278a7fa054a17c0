"""Counts each connection's running event handlers. With `resume` it starts them in order, also after a move."""

import threading
from collections.abc import Callable
from typing import Any

from .._base.loop import wait_for
from .._session.begun import Handler, current_handler
from .._session.connection import Connection
from .._session.endings import Endings
from .._session.sockets import Sockets

# Before starting a handler's thread, the worker waits for the connection's previous handler to end, at most `_TURNS`
# times for `_TURN_SECONDS`. Unlike one long wait, several short ones cannot all expire while the process is paused.
_TURNS = 5
_TURN_SECONDS = 0.001
# Replaces `_TURNS` for a connection that has moved here from another worker: the number of waits of `_TURN_SECONDS` for
# its previous handler to end, before the next handler's thread starts anyway. It is higher because a busy machine
# delays threads. A connection returns to `_TURNS` once it has used `_EXTRA_TURNS` additional waits in total.
_RESUMED_TURNS = 100
_EXTRA_TURNS = 2000


class Handlers:
    def __init__(self, server: Any, sockets: Sockets, endings: Endings) -> None:
        self._server = server
        self._sockets = sockets
        self._endings = endings
        self._start = server.start_background_task

    def start_background_task(self, target: Callable[..., object], *args: Any, **kwargs: Any) -> Any:
        """Replaces `Server.start_background_task`, with which the server starts the handler of each event."""
        if target != self._server._handle_event_internal:
            return self._start(target, *args, **kwargs)
        _server, _sid, eio_sid, *_ = args
        connection = self._sockets.connections[eio_sid]
        call = self._sockets.late_joins.begin_handler(connection)
        connection.last_start = call.start
        if self._server.is_asyncio_based():
            task = self._start(self._run_task, connection, call, lambda: target(*args, **kwargs))
            self._count(connection)
            task.add_done_callback(lambda _: self._finish(connection, call))
            return task
        return self._start_thread(connection, call, lambda: target(*args, **kwargs))

    async def _run_task(self, connection: Connection, call: Handler, handler: Callable[[], Any]) -> None:
        current_handler.set(call)
        for hold in self._sockets.gate.before_handler(connection.scope):
            await wait_for(hold)
        await handler()

    def _start_thread(self, connection: Connection, call: Handler, handler: Callable[[], object]) -> Any:
        # Give the previous handler a head start, because threads, unlike tasks and greenlets, can start out of order.
        patient = connection.resumed and connection.extra_turns < _EXTRA_TURNS
        for turn in range(_RESUMED_TURNS if patient else _TURNS):
            if connection.last_handler is None or connection.last_handler.wait(_TURN_SECONDS):
                break
            connection.extra_turns += turn >= _TURNS
            # Acquire and release the worker's lock, so that a previous handler that is waiting for it can run first.
            with self._sockets.lock:
                pass
        finished = None
        if self._server.async_mode == "threading" and (connection.link.resumes or connection.link.moves_sockets):
            finished = connection.last_handler = threading.Event()

        def run() -> None:
            current_handler.set(call)
            try:
                for hold in self._sockets.gate.before_handler(connection.scope):
                    hold.result()
                handler()
            finally:
                if finished:
                    finished.set()
                self._finish(connection, call)

        thread = self._start(run)
        # Counting the handler as running only after its thread has started is safe, because the calling task or thread
        # reads the count only after this call.
        self._count(connection)
        return thread

    def _finish(self, connection: Connection, call: Handler) -> None:
        with self._sockets.lock:
            self._sockets.late_joins.end_handler(connection, call)
            connection.handlers -= 1
            self._sockets.sessions.save_after_handlers(connection)
            self._endings.check(connection)

    def _count(self, connection: Connection) -> None:
        with self._sockets.lock:
            connection.handlers += 1
