"""Counts of the work that the package adds to an event, a message from Redis, and an idle process."""

import asyncio
import threading
import time
from types import SimpleNamespace

import pytest
import socketio
from harness import TIMEOUT, linked, until
from starling_worker import _asyncio, _threaded
from starling_worker._events import blocked as _blocked
from starling_worker._link.dialing import Dialing
from starling_worker._link.links import Links
from test_core import OPTIONS

KINDS = pytest.mark.parametrize("kind", ["asyncio", "threading"])


def new_server(kind):
    return socketio.AsyncServer(async_mode="aiohttp") if kind == "asyncio" else socketio.Server(async_mode=kind)


async def becomes_idle(sio, client):
    connection = sio.eio.sockets[sio.manager.eio_sid_from_sid(client.id, "/")]._connection
    await until(lambda: not (connection.running or connection.handlers or connection.scope.lock.locked()))


@KINDS
async def test_an_event_needs_no_job_and_precedes_the_disconnect(cluster, urls, clients, kind, monkeypatch):
    sio, seen, jobs = new_server(kind), [], []
    driver = _asyncio if kind == "asyncio" else _threaded
    run_job = driver._run_job
    sio.on("note", lambda _sid, n: seen.append(n))
    sio.on("disconnect", lambda *_: seen.append("disconnect"))
    async with linked(cluster, sio):
        client = await clients.connect(urls[0])
        monkeypatch.setattr(driver, "_run_job", lambda *args: jobs.append(args) or run_job(*args))
        for n in range(3):
            await becomes_idle(sio, client)
            await client.call("note", n, timeout=TIMEOUT)
        assert jobs == []
        await becomes_idle(sio, client)
        await client.emit("note", "last")
        await client.eio.send("1")
        await until(lambda: len(seen) == 5)
        assert seen == [0, 1, 2, "last", "disconnect"]


@KINDS
async def test_a_wrapper_of_the_servers_dispatch_delays_only_its_own_connection(cluster, urls, clients, kind):
    sio, entered, release = new_server(kind), threading.Event(), threading.Event()
    handle = sio._handle_event

    def wait(*args):
        if args[-1] == ["slow"]:
            entered.set()
            release.wait(2 * TIMEOUT)

    async def wrapper(*args):
        await asyncio.to_thread(wait, *args)
        await handle(*args)

    sio._handle_event = wrapper if kind == "asyncio" else lambda *args: wait(*args) or handle(*args)
    sio.on("slow", lambda _sid: "done")
    sio.on("release", lambda _sid: release.set())
    async with linked(cluster, sio):
        blocked, other = await clients.connect(urls[0]), await clients.connect(urls[0])
        reply = asyncio.create_task(blocked.call("slow", timeout=TIMEOUT))
        await until(entered.is_set)
        await other.call("release", timeout=TIMEOUT)
        assert await reply == "done"


@pytest.mark.parametrize("recover", [False, True])
async def test_a_queues_message_without_members_is_sent_only_for_recovery(cluster, urls, clients, recover):
    sio = new_server("asyncio")
    async with linked(cluster, sio, serve_clients=True, recover=recover):
        client, emitter = await clients.connect(urls[0]), sio.manager._parts.emitter
        await sio.enter_room(client.id, 7)
        before = emitter._links._position
        for room in ("empty", 8, ["empty", "7"]):
            emitter.emit_locally("absent", None, room=room)
        assert emitter._links._position - before == (3 if recover else 0)
        for room in (None, 7, ["empty", 7], client.id):
            emitter.emit_locally("present", None, room=room)
        assert [event[0] for event in await client.received(4)] == ["present"] * 4


def test_an_idle_process_pauses_once_for_a_tick_and_still_measures_a_handlers_block(monkeypatch):
    clock = SimpleNamespace(now=time.monotonic(), monotonic=lambda: clock.now, process_time=lambda: 0)
    monkeypatch.setattr(_blocked, "time", clock)
    blocked = _blocked.BlockedTime()

    def count(pauses):
        return len([setattr(clock, "now", clock.now + seconds) for seconds, _ in pauses])

    assert (count(blocked.pauses()), blocked.take()) == (1, 0)
    pauses = blocked.pauses()
    _, interruption = next(pauses)
    blocked.note_work()
    assert interruption.done()
    clock.now += 0.15
    count(pauses)
    assert blocked.take() == pytest.approx(0.1)
    assert [count(blocked.pauses()) for _ in range(2)] == [5, 1]


@pytest.mark.parametrize(("ping_ms", "ticks"), [(250, 6), (1000, 12)])
def test_a_node_with_a_longer_ping_interval_takes_longer_to_count_as_silent(ping_ms, ticks):
    links = Links(OPTIONS)
    dialing = Dialing(OPTIONS, links, links.add, print)
    [link] = dialing.new_links()
    dialing.on_welcome(link, {"ping_ms": ping_ms, "carries": False})
    assert [link.tick() or link.silent for _ in range(ticks + 1)] == [False] * ticks + [True]
