"""python-socketio with aiohttp against a node that compresses."""

import asyncio
import unittest

import client_test
import socketio

WAIT_SECONDS = 30
TEXT = "Grüße, 世界. " * 2_000


class Compression(unittest.IsolatedAsyncioTestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = client_test.Cluster(1, {"STARLING_COMPRESSION__ENABLED": "true"})
        cls.addClassCleanup(cls.cluster.stop)

    async def echo(self, client, transport):
        received = asyncio.Queue()
        client.on("m", received.put)
        await client.connect(self.cluster.urls[0], transports=[transport], wait_timeout=WAIT_SECONDS)
        self.addAsyncCleanup(client.disconnect)
        await client.call("room:join", {"room": transport}, timeout=WAIT_SECONDS)
        for value in [TEXT, "small", TEXT.encode(), TEXT]:
            await client.emit("room:publish", {"room": transport, "event": "m", "args": [value], "echo": True})
            self.assertEqual(await asyncio.wait_for(received.get(), WAIT_SECONDS), value)

    async def test_messages_pass_through_a_compressed_websocket(self):
        client = socketio.AsyncClient(reconnection=False, websocket_extra_options={"compress": 15})
        await self.echo(client, "websocket")
        self.assertEqual(client.eio.ws.compress, 15)
