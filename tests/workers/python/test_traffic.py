"""Traffic that a stock server accepts."""

import pytest
from harness import SERVERS, TIMEOUT, linked, run


@pytest.mark.parametrize("server", SERVERS)
async def test_an_upload_and_an_export_in_a_loop_arrive(cluster, urls, clients, server):
    sio, chunk = server(), bytes(100_000)
    sio.on("upload", lambda _sid, files: sum(map(len, files)))
    async with linked(cluster, sio):
        client = await clients.connect(urls[1])
        assert await client.call("upload", [bytes(900_000)] * 10, timeout=TIMEOUT) == 9_000_000
        await run(sio.enter_room, client.id, "user")
        for n in range(400):
            await run(sio.emit, "chunk", (n, chunk), to="user" if n % 2 else client.id)
        assert [n for _, n, data in await client.received(400) if data == chunk] == list(range(400))
