"""What a graceful stop of the only node keeps, and the cookie that a handshake sets."""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest
import socketio
from harness import (
    SERVERS,
    TIMEOUT,
    Clients,
    Cluster,
    Node,
    RecoveringClient,
    linked,
    run,
    served,
    until,
)

Create = Callable[..., socketio.Server | socketio.AsyncServer]


@contextlib.asynccontextmanager
async def only_node(folder: Path, settings: str = "") -> AsyncIterator[tuple[Cluster, Node]]:
    cluster = Cluster(folder, settings, size=1)
    try:
        await until(lambda: cluster.nodes[0].get("/api/cluster"))
        yield cluster, cluster.nodes[0]
    finally:
        cluster.nodes[0].kill()


async def stop(node: Node) -> None:
    node.process.terminate()
    assert await asyncio.to_thread(node.process.wait, TIMEOUT) == os.EX_OK


@pytest.mark.parametrize("create", SERVERS)
async def test_first_visit_with_a_cookie_survives_a_restart(tmp_path: Path, clients: Clients, create: Create) -> None:
    old, new = socketio.AsyncServer(async_mode="aiohttp", cookie="visit"), create()
    async with only_node(tmp_path) as (cluster, node), served(old, clients):
        async with linked(cluster, old, recover=True, serve_clients=True):
            client = await clients.create(False, RecoveringClient).open(node.url, transports=["polling", "websocket"])
            sid, (cookie,) = client.id, old.environ
            await run(old.save_session, sid, {"user": "ann"})
            await run(old.emit, "n", 0, to=sid)
            await client.received(1)
            await client.lose_network()
            await run(old.emit, "n", 1)
        await stop(node)
        node.start()
        async with linked(cluster, new, recover=True, serve_clients=True):
            await run(new.emit, "n", 2)
            await client.open(node.url, headers={"Cookie": f"visit={cookie}"})
            assert client.connects == ["new", "recovered"]
            assert await client.received(3) == [("n", 0), ("n", 1), ("n", 2)]
            assert await run(new.get_session, sid) == {"user": "ann"}


@pytest.mark.parametrize("create", SERVERS)
async def test_stop_without_a_disk_leaves_no_user_online(tmp_path: Path, clients: Clients, create: Create) -> None:
    sio, statuses = create(), []
    async with (
        only_node(tmp_path, '[store]\nkind = "memory"') as (cluster, node),
        linked(cluster, sio, serve_clients=True) as starling,
    ):
        starling.on("online", lambda _: statuses.append("online"))
        starling.on("offline", lambda _: statuses.append("offline"))
        await run(starling.identify, (await clients.connect(node.url)).id, "ann")
        await until(lambda: statuses)
        await stop(node)
        assert statuses == ["online", "offline"]
