"""What the trace records about the clients of a Python worker."""

import socketio
from harness import linked, until


async def test_another_node_shows_that_the_application_has_disconnected_a_client(cluster, urls, clients):
    sio = socketio.AsyncServer(async_mode="aiohttp")
    async with linked(cluster, sio, name="traced", serve_clients=True):
        sid = (await clients.connect(urls[1])).id
        await sio.disconnect(sid)

        def entries():
            return cluster.nodes[2].get(f"/api/trace?socket={sid}")["entries"]

        await until(lambda: any(entry.get("by") == "application" for entry in entries()))
        assert any(entry["kind"] == "connect" and "traced" in entry["text"] for entry in entries())
