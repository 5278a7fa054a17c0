"""Servers with options that change how python-socketio handles packets."""

import asyncio
import contextlib

import msgpack
import socketio
from harness import TIMEOUT, WORKER_KEY, linked, until
from starling_worker import use_starling
from starling_worker._wire.incoming import Data


@contextlib.asynccontextmanager
async def asgi_server(cluster, **options):
    sio = socketio.AsyncServer(async_mode="asgi", **options)
    async with linked(cluster, sio, serve_clients=True, environ={"extra": 1}):
        yield sio


async def test_msgpack_serializer_and_asgi_scope(cluster, urls):
    async with asgi_server(cluster, serializer="msgpack") as sio:
        seen = []

        @sio.event
        def echo(sid, data):
            seen.append(data)
            environ = sio.get_environ(sid)
            return data, environ["asgi.scope"]["type"], environ["extra"]

        client = socketio.AsyncClient(serializer="msgpack", reconnection=False, handle_sigint=False)
        await client.connect(urls[1], transports=["websocket"], wait_timeout=TIMEOUT)
        try:
            assert await client.call("echo", {"a": b"\xff"}, timeout=TIMEOUT) == ({"a": b"\xff"}, "websocket", 1)
            dates = [msgpack.Timestamp(-1, 5), msgpack.Timestamp(10**9), msgpack.ExtType(0, (10**12 + 1).to_bytes(8))]
            value = [*dates, "2001-09-09T01:46:40.000Z", b"a"]
            assert (await client.call("echo", value, timeout=TIMEOUT))[0] == value == seen[-1]
        finally:
            await client.disconnect()


async def test_asgi_scope_has_the_bytes_of_a_header(cluster, urls, clients):
    async with asgi_server(cluster) as sio:
        client = await clients.connect(urls[0], headers={"X-City": "Zürich"})
        assert dict(sio.get_environ(client.id)["asgi.scope"]["headers"])[b"x-city"] == "Zürich".encode()


async def test_always_connect(cluster, urls, clients):
    async with asgi_server(cluster, always_connect=True) as sio:

        @sio.event
        async def connect(sid, environ):
            await sio.enter_room(sid, "lobby")
            await sio.emit("rules", to="lobby")
            return False

        client = await clients.attempt(urls[0])
        assert await until(lambda: client.disconnects) == ["server disconnect"]
        assert client.events == [("rules",)]


async def test_blocked_handler_delays_only_its_own_connection(cluster, urls, clients):
    async with asgi_server(cluster, async_handlers=False) as sio:
        release, handled = asyncio.Event(), []
        sio.on("release", lambda sid: release.set())

        @sio.event
        async def step(sid, n):
            if n == 0:
                await release.wait()
            handled.append(n)

        blocked, other = await clients.connect(urls[0]), await clients.connect(urls[0])
        for n in range(20):
            await blocked.emit("step", n)
        await other.call("step", "other", timeout=TIMEOUT)
        await other.emit("release")
        await until(lambda: len(handled) == 21)
        assert handled == ["other", *range(20)]


async def test_disconnect_handler_keeps_its_session_after_the_client_has_gone(cluster, urls, clients):
    async with asgi_server(cluster) as sio:
        client, seen = await clients.connect(urls[0]), []
        connection = sio.eio.sockets[sio.manager.eio_sid_from_sid(client.id, "/")]._connection

        @sio.event
        async def disconnect(sid, reason):
            await until(lambda: connection.closing)
            seen.append(await sio.get_session(sid))

        await sio.save_session(client.id, {"user": "ada"})
        await sio.disconnect(client.id)
        assert seen == [{"user": "ada"}]
        await until(lambda: not sio.eio.sockets and not sio.environ)


async def test_input_of_a_slow_worker_stays_within_its_credit(cluster, urls, clients):
    window, chunk, count = 4 << 20, bytes(200_000), 60
    sio, release, handled, waiting = socketio.AsyncServer(async_handlers=False), asyncio.Event(), [], []

    def waiting_bytes():
        """Includes the frame of the running handler."""
        return len(chunk) + sum(frame.cost for frame in connection.inbox if isinstance(frame, Data))

    @sio.event
    async def step(sid, n, _chunk):
        await release.wait()
        # A round trip on every step gives the node time to send all that it may.
        await starling.history("chat:credit", last=1)
        waiting.append(waiting_bytes())
        handled.append(n)

    starling = await use_starling(sio, url=cluster.nodes[0].admin, key=WORKER_KEY, serve_clients=True)
    try:
        client = await clients.connect(urls[0])
        (connection,) = (each._connection for each in sio.eio.sockets.values())
        for n in range(count):
            await client.emit("step", (n, chunk))
        await until(lambda: waiting_bytes() > window - len(chunk))
        release.set()
        await until(lambda: len(handled) == count)
        assert handled == list(range(count))
        # The node sends a frame while any credit is left, so the last one can exceed the window.
        assert max(waiting) <= window + len(chunk) + 100
    finally:
        release.set()
        await starling.close(window=0)


async def test_request_to_the_applications_own_port_is_refused(cluster, urls, clients):
    async with asgi_server(cluster) as sio:
        await clients.connect(urls[0])
        sent = []

        async def receive():
            return {"type": "http.request"}

        async def send(message):
            sent.append(message)

        query = b"EIO=4&transport=polling"
        scope = {"type": "http", "method": "GET", "path": "/socket.io/", "query_string": query, "headers": []}
        await socketio.ASGIApp(sio)(scope, receive, send)
        assert sent[0]["status"] == 401


async def test_callback_that_raises_cancelled_error_does_not_stall_its_connection(cluster, urls, clients):
    async with asgi_server(cluster) as sio:
        sio.on("echo", lambda sid, value: value)
        client, called = await clients.connect(urls[0]), []

        def callback():
            called.append(True)
            raise asyncio.CancelledError

        await sio.emit("question", to=client.id, callback=callback)
        await until(lambda: called)
        assert await client.call("echo", 1, timeout=TIMEOUT) == 1


async def test_room_name_is_not_taken_for_a_socket_id(cluster, urls, clients):
    async with asgi_server(cluster) as sio:
        client = await clients.connect(urls[0])
        await sio.enter_room(client.id, "lobby")
        await sio.enter_room("lobby", "admins")
        await sio.emit("secret", to="admins")
        await sio.emit("end", to="lobby")
        assert await client.received(1) == [("end",)]
