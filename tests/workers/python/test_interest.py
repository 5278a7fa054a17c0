"""Broadcasts leave at once only for the nodes that may have recipients."""

from functools import partial

import pytest
import socketio
from harness import SERVERS, linked, run, until
from starling_worker._link.interest import Interest


async def test_a_broadcast_is_urgent_only_for_the_node_of_its_members(cluster, urls, clients):
    sio = socketio.AsyncServer()
    async with linked(cluster, sio, serve_clients=True) as starling:
        links = list(starling._worker._links)

        async def woken(room):
            await until(lambda: not any(link.urgent for link in links))
            sio.manager._emit("probe", None, "/", room)
            return {f"http://{link.address}" for link in links if link.urgent}

        async def wakes_only(room, nodes):
            return await woken(room) == {node.admin for node in nodes}

        client = await clients.connect(urls[1])
        await sio.enter_room(client.id, "parrots \U0001f99c")
        for room in ("parrots \U0001f99c", client.id, ["nobody", client.id]):
            await until(partial(wakes_only, room, cluster.nodes[1:2]))
        await until(partial(wakes_only, "nobody", []))
        assert await wakes_only(None, cluster.nodes)


@pytest.mark.parametrize("server", SERVERS)
async def test_a_wrong_hint_loses_and_reorders_nothing(cluster, urls, clients, server, monkeypatch):
    monkeypatch.setattr(Interest, "may_have", lambda *_: False)
    # A ping would flush the link.
    monkeypatch.setattr("starling_worker._link.link._PING_TICKS", 1 << 30)
    sio = server()
    async with linked(cluster, sio, serve_clients=True):
        client = await clients.connect(urls[0])
        await run(sio.enter_room, client.id, "lobby")
        for n in range(30):
            await run(sio.emit, "n", n, to="lobby" if n % 3 else client.id)
        assert await client.received(30) == [("n", n) for n in range(30)]
