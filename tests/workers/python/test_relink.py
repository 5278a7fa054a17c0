"""A worker's links break while it broadcasts, and a join waits for the node."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import socketio
from harness import (
    SERVERS,
    TIMEOUT,
    Clients,
    Cluster,
    RecoveringClient,
    linked,
    run,
    until,
)
from starling_worker import StarlingError


def serving() -> socketio.AsyncServer:
    sio = socketio.AsyncServer()

    @sio.event
    async def connect(sid: str, _environ: object) -> None:
        await sio.enter_room(sid, "room")

    return sio


@contextlib.contextmanager
def unlinked(starling: Any, count: int) -> Iterator[None]:
    """Ends some links with their unsent output, and opens no new ones during the block."""
    worker = starling._worker
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(worker, "new_links", list)
        with worker.lock:
            for link in list(worker._links)[:count]:
                link.fail(StarlingError("unreachable", "a deliberate break"))
        yield


@pytest.mark.parametrize(("server", "count"), [(SERVERS[0], 3), (SERVERS[1], 1)])
async def test_a_short_break_loses_nothing(
    cluster: Cluster, urls: list[str], clients: Clients, server: Callable[[], Any], count: int
) -> None:
    shaky, chat, acks = server(), f"chat:relink-{count}", []
    async with linked(cluster, serving()) as steady, linked(cluster, shaky, serve_clients=False) as starling:
        members = [await clients.connect(url) for url in urls]
        for member in members:
            await steady.join(member.id, chat, last=0)

        async def send(numbers: range) -> None:
            for n in numbers:
                await run(shaky.emit, "n", n, to=chat if n % 2 else "room")

        await send(range(10))
        with unlinked(starling, count):
            await send(range(10, 20))
            for member in members:
                await run(shaky.emit, "n", 20, to=member.id, callback=acks.append)
        await send(range(21, 30))
        for member in members:
            # Stored events overtake the others if the new link takes 2 s, as it can on a busy machine.
            numbers = sorted((n for _, n in await member.received(30)), key=lambda n: n % 2)
            assert numbers == [*range(0, 30, 2), *range(1, 30, 2)] and not member.disconnects
        await until(lambda: acks == [20] * 3)
        assert len((await steady.history(chat, last=100)).events) == 15


async def test_a_close_waits_for_new_links(cluster: Cluster, urls: list[str], clients: Clients) -> None:
    shaky = socketio.AsyncServer()
    async with linked(cluster, serving()):
        member = await clients.connect(urls[1])
        async with linked(cluster, shaky, serve_clients=False) as starling:
            with unlinked(starling, 3):
                await shaky.emit("last", 1)
        assert await member.received(1) == [("last", 1)]


async def test_a_gap_closes_only_its_recipients_and_ends_their_sessions(
    cluster: Cluster, urls: list[str], clients: Clients
) -> None:
    shaky = socketio.AsyncServer()
    async with (
        linked(cluster, serving(), recover=True),
        linked(cluster, shaky, serve_clients=False, max_buffer=100_000) as starling,
    ):
        member = await clients.create(reconnection=True, kind=RecoveringClient).open(urls[0])
        bystander = await clients.connect(urls[0])
        await shaky.emit("first", 1)
        await member.received(1)
        with unlinked(starling, 3):
            await shaky.emit("large", "x" * 70_000, to=member.id)
            await shaky.emit("kept", 2)
        await until(lambda: len(member.connects) == 2)
        assert member.connects == ["new", "new"]
        assert [event[:2] for event in await bystander.received(2)] == [("first", 1), ("kept", 2)]


async def test_joins_and_leaves_precede_the_next_broadcast_of_another_worker(
    cluster: Cluster, urls: list[str], clients: Clients
) -> None:
    sio, other = serving(), socketio.AsyncServer()
    async with linked(cluster, sio), linked(cluster, other, serve_clients=False):
        member = await clients.connect(urls[0])
        for n in range(30):
            await sio.enter_room(member.id, f"in-{n}")
            await other.emit("n", n, to=f"in-{n}")
            await member.received(n + 1)
            await sio.leave_room(member.id, f"in-{n}")
            await other.emit("n", -1, to=f"in-{n}")
        await other.emit("n", 30)
        assert await member.received(31) == [("n", n) for n in range(31)]


async def test_no_handler_starts_while_another_enters_a_room(
    cluster: Cluster, urls: list[str], clients: Clients, monkeypatch: pytest.MonkeyPatch
) -> None:
    for limit in ("_ONCE_SECONDS", "_BURST_SECONDS"):
        monkeypatch.setattr(f"starling_worker._session.gate.{limit}", TIMEOUT)
    sio, seats = serving(), {}

    @sio.event
    async def sit(sid: str) -> None:
        await sio.enter_room(sid, "table")
        seats[sid] = len(sio.manager.rooms["/"]["table"])

    async def seat_of(member: Any) -> int:
        await member.emit("sit")
        return await member.call("seat", timeout=TIMEOUT)

    sio.on("seat", seats.get)
    async with linked(cluster, sio):
        members = [await clients.connect(url) for url in urls * 2]
        assert sorted(await asyncio.gather(*map(seat_of, members))) == [1, 2, 3, 4, 5, 6]
