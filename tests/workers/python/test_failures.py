"""Workers and nodes that are killed, stopped or too slow."""

import asyncio
import signal

import pytest
import socketio
from harness import TIMEOUT, WORKER_KEY, Worker, op, running, until
from starling_worker import use_starling


def start(cluster, *kinds):
    return running(*(Worker(kind, name, cluster.nodes[0].admin) for kind, name in zip(kinds, "ab", strict=True)))


async def reconnected(client, old_sid):
    await until(lambda: client.connected and client.id not in (None, old_sid))


async def test_clients_of_a_killed_worker_reconnect_to_another(cluster, urls, clients):
    with start(cluster, "asyncio", "threading") as (a, _):
        moved = await clients.connect(urls[1], "a", reconnection=True)
        unaffected, old_sid = await clients.connect(urls[1], "b"), moved.id
        a.process.kill()
        await reconnected(moved, old_sid)
        assert (await moved.describe())["worker"] == "b"
        await moved.do(op("emit", event="back"))
        assert await unaffected.received(1) == [("back",)]


@pytest.mark.parametrize("kind", ["asyncio", "threading"])
async def test_close_moves_clients_and_runs_disconnect_handlers(cluster, urls, clients, kind):
    with start(cluster, kind, "asyncio") as (a, _):
        moved = await clients.connect(urls[1], "a", reconnection=True)
        observer, old_sid = await clients.connect(urls[2], "b"), moved.id
        await observer.do(op("enter_room", sid=observer.id, room="observers"))
        a.process.stdin.close()
        await reconnected(moved, old_sid)
        assert (await moved.describe())["worker"] == "b"
        await until(lambda: any(event[:2] == ("left", old_sid) for event in observer.events))
        assert a.stop() == 0


async def test_killed_node(cluster, urls, clients):
    """The node is the workers' seed, and the one that submits their history events."""
    node, room = cluster.nodes[0], "chat:failover"
    await cluster.healed()
    with start(cluster, "asyncio", "threading"):
        lost = [await clients.connect(urls[0], worker, reconnection=True) for worker in "ab"]
        survivors = [await clients.connect(urls[1], worker) for worker in "ab"]
        old_sids = [client.id for client in lost]
        node.process.send_signal(signal.SIGSTOP)
        try:
            for client in survivors:
                await client.do(op("emit", event="resubmitted", data=client.id, to=room))
        finally:
            node.kill()
            node.start()

        for client, sid in zip(survivors, old_sids, strict=True):

            async def reason(client=client, sid=sid):
                return (await client.describe())["disconnects"].get(sid)

            assert (await until(reason))[0] == "transport close"

        async def stored():
            (page,) = await survivors[0].do(op("history", room=room, last=10))
            return isinstance(page, dict) and len(page["events"]) >= 2 and page["events"]

        assert sorted(event["args"][0] for event in await until(stored)) == sorted(each.id for each in survivors)

        for client, sid in zip(lost, old_sids, strict=True):
            await reconnected(client, sid)
        for survivor, worker in zip(survivors, "ab", strict=True):

            async def delivered(survivor=survivor, worker=worker):
                await survivor.do(op("emit", event=worker))
                return all((worker,) in client.events for client in lost)

            await until(delivered)
        await cluster.ready()


@pytest.mark.parametrize("server_class", [socketio.AsyncServer, socketio.Server])
async def test_output_to_a_stalled_node_is_bounded(cluster, urls, clients, caplog, server_class):
    is_async = server_class is socketio.AsyncServer

    async def result(value):
        return await value if is_async else value

    sio, node = server_class(async_mode="aiohttp" if is_async else "threading"), cluster.nodes[2]
    starling = await result(use_starling(sio, url=node.admin, key=WORKER_KEY, serve_clients=True, max_buffer=1 << 20))
    try:
        stalled, healthy = await clients.connect(urls[2], reconnection=True), await clients.connect(urls[0])
        old_sid = stalled.id

        async def overflowed():
            await result(sio.emit("chunk", bytes(900_000), to=old_sid))
            return "max_buffer" in caplog.text

        node.process.send_signal(signal.SIGSTOP)
        try:
            await until(overflowed)
        finally:
            node.process.send_signal(signal.SIGCONT)
        await reconnected(stalled, old_sid)
        await result(sio.emit("after"))
        await until(lambda: ("after",) in stalled.events and ("after",) in healthy.events)
        assert healthy.disconnects == []
    finally:
        await clients.close()
        await result(starling.close(window=0))
    await cluster.ready()


async def test_frozen_node_fails_no_call(cluster, urls, clients):
    """The node is the one through which the worker submits and reads, and it owns some of the rooms."""
    sio, node, rooms = socketio.AsyncServer(), cluster.nodes[0], [f"chat:frozen-{n}" for n in range(6)]
    await cluster.healed()
    starling = await use_starling(sio, url=node.admin, key=WORKER_KEY, serve_clients=True)
    frozen, healthy = await clients.connect(urls[0]), await clients.connect(urls[1])
    for room in rooms:
        await starling.join(healthy.id, room, last=0)
    node.process.send_signal(signal.SIGSTOP)
    try:
        async with asyncio.timeout(TIMEOUT):
            early = asyncio.gather(*(starling.history(room, last=1) for room in rooms))
            await asyncio.sleep(0)
            for room in rooms:
                await sio.emit("event", room, to=room)
            assert not (await starling.join(frozen.id, rooms[0], last=1)).complete
            await early
            for room in rooms:
                assert [each.args for each in (await starling.history(room, last=9)).events] == [(room,)]
            await sio.emit("end")
            assert await healthy.received(7) == [*[("event", room) for room in rooms], ("end",)]
            await starling.close(window=0)
    finally:
        node.process.send_signal(signal.SIGCONT)
    await cluster.ready()
