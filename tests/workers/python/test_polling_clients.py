"""python-socketio's polling client, which does not reconnect after Engine.IO's close packet."""

import asyncio

import pytest
import socketio
from harness import TIMEOUT, Worker, op, running, until


async def test_a_client_reconnects_after_a_deploy_but_not_after_a_disconnect(cluster, clients):
    node = cluster.nodes[0]
    with running(Worker("asyncio", "old", node.admin)):
        client = await clients.connect(node.url, reconnection=True, transports=["polling"])
        first = client.id
    with running(Worker("asyncio", "new", node.admin)):
        await until(lambda: client.connected and client.id not in (None, first))
        assert (await client.describe())["worker"] == "new"
        await (await clients.connect(node.url)).do(op("disconnect", sid=client.id))
        await until(lambda: len(client.disconnects) == 2)
        assert client.disconnects == ["transport error", "server disconnect"]


@pytest.mark.parametrize("timestamps", [True, False])
async def test_a_client_reconnects_after_a_drain(cluster, timestamps):
    node, connects = cluster.nodes[2], []
    client = socketio.Client(reconnection_delay_max=0.5, handle_sigint=False, timestamp_requests=timestamps)
    client.on("connect", lambda: connects.append(client.get_sid()))
    headers = {"User-Agent": "custom"} if timestamps else {}
    with running(Worker("asyncio", "only", cluster.nodes[0].admin)):
        client.connect(node.url, headers, transports=["polling"], wait_timeout=TIMEOUT)
        try:
            node.process.terminate()
            await until(lambda: not node.get("/readyz"))
            # The second signal skips the drain's window.
            node.process.terminate()
            assert await asyncio.to_thread(node.process.wait, TIMEOUT) == 0
            node.start()
            await cluster.ready()
            await until(lambda: len(connects) == 2)
        finally:
            client.shutdown()
            # `shutdown` lets a reconnect in progress succeed, and that client would go on to join the later tests.
            client.disconnect()
