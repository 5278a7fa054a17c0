"""Servers with options that change how python-socketio handles packets."""

import asyncio
import contextlib

import socketio
from harness import TIMEOUT, WORKER_KEY, until
from starling_worker import use_starling


@contextlib.asynccontextmanager
async def linked(cluster, **options):
    sio = socketio.AsyncServer(async_mode="asgi", **options)
    starling = await use_starling(sio, url=cluster.nodes[0].admin, key=WORKER_KEY, environ={"extra": 1})
    try:
        yield sio
    finally:
        await starling.close(window=0)


async def test_msgpack_serializer_and_asgi_scope(cluster, urls):
    async with linked(cluster, serializer="msgpack") as sio:

        @sio.event
        def echo(sid, data):
            environ = sio.get_environ(sid)
            return data, environ["asgi.scope"]["type"], environ["extra"]

        client = socketio.AsyncClient(serializer="msgpack", reconnection=False, handle_sigint=False)
        await client.connect(urls[1], transports=["websocket"], wait_timeout=TIMEOUT)
        try:
            assert await client.call("echo", {"a": b"\xff"}, timeout=TIMEOUT) == ({"a": b"\xff"}, "websocket", 1)
        finally:
            await client.disconnect()


async def test_always_connect(cluster, urls, clients):
    async with linked(cluster, always_connect=True) as sio:

        @sio.event
        async def connect(sid, environ):
            await sio.enter_room(sid, "lobby")
            await sio.emit("rules", to="lobby")
            return False

        client = clients.create()
        await client.connect(urls[0], transports=["websocket"], namespaces=["/"], wait=False)
        assert await until(lambda: client.disconnects) == ["server disconnect"]
        assert client.events == [("rules",)]


async def test_blocked_handler_delays_only_its_own_connection(cluster, urls, clients):
    async with linked(cluster, async_handlers=False) as sio:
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
    async with linked(cluster) as sio:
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
