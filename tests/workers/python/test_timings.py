"""The handlers' running times and the blocked time, as the nodes report them."""

import asyncio
import time

import pytest
import socketio
from harness import linked, until


@pytest.mark.parametrize("kind", ["asyncio", "threading"])
async def test_handlers_are_timed_under_their_own_names_only(cluster, urls, clients, kind):
    is_async = kind == "asyncio"
    sio = socketio.AsyncServer(async_mode="aiohttp") if is_async else socketio.Server(async_mode=kind)
    names = [f"{kind}_é", f"{kind}_method"]

    async def awaiting(*_):
        await asyncio.sleep(0.3)

    def blocking(*_):
        time.sleep(0.3)

    base = socketio.AsyncNamespace if is_async else socketio.Namespace
    sio.on(names[0], awaiting if is_async else blocking)
    sio.on("*", lambda event, _sid: event)
    sio.register_namespace(type("Documents", (base,), {f"on_{names[1]}": blocking})("/documents"))
    node, rows = cluster.nodes[1], {}

    def are_timed():
        rows.update({row["event"]: row for row in node.get("/api/events?total=true")["events"]})
        return all(name in rows and rows[name]["handler"]["micros"] > 250_000 for name in names)

    def is_blocked():
        links = [link for each in node.get("/api/workers")["nodes"] for link in each["workers"]]
        return any(link["name"] == "timed" and link["blocked_ms"] > 200 for link in links)

    async with linked(cluster, sio, name="timed"):
        client = await clients.connect(urls[1], namespaces=["/", "/documents"])
        assert await client.call(f"{kind}_invented") == f"{kind}_invented"
        await client.call(names[0])
        await client.call(names[1], namespace="/documents")
        await until(are_timed)
        assert [rows[name]["received"]["count"] for name in names] == [1, 1]
        assert f"{kind}_invented" not in rows
        if is_async:
            await until(is_blocked)
