"""The handlers' running times and the blocked time, as the nodes report them."""

import asyncio
import time

import pytest
import socketio
from harness import linked, run, until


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


@pytest.mark.parametrize(("kind", "work"), [("asyncio", "computes"), ("asyncio", "sleeps"), ("threading", "computes")])
async def test_short_handlers_that_keep_a_process_busy_saturate_it(cluster, urls, clients, kind, work):
    sio = socketio.AsyncServer(async_mode="aiohttp") if kind == "asyncio" else socketio.Server(async_mode=kind)

    def handler(_sid):
        end = time.monotonic() + 0.02
        while time.monotonic() < end:
            if work == "sleeps":
                time.sleep(0.02)

    async def is_between(low, high):
        # The test shares the worker's process, and must not keep it busy.
        await asyncio.sleep(0.25)
        links = [
            link for each in (await run(cluster.nodes[0].get, "/api/workers"))["nodes"] for link in each["workers"]
        ]
        return low <= max(link["utilization"] for link in links if link["name"] == "busy") <= high

    async def keep_calling(client):
        while not done.is_set():
            await client.call("work")

    done = asyncio.Event()
    sio.on("work", handler)
    async with linked(cluster, sio, name="busy"):
        client = await clients.connect(urls[1])
        callers = [asyncio.create_task(keep_calling(client)) for _ in range(4)]
        began, cpu = time.monotonic(), time.process_time()

        def least():
            """The lowest utilization to expect. With threads it is CPU time, which a busy machine limits."""
            share = (time.process_time() - cpu) / (time.monotonic() - began)
            return 0.9 if kind == "asyncio" else max(0.2, 0.9 * share)

        await asyncio.sleep(1)
        await until(lambda: is_between(least(), 1))
        done.set()
        await asyncio.gather(*callers)
        await until(lambda: is_between(0, 0.3))
