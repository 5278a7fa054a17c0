"""The application's Redis manager under `starling start`, in each pair of modes that meet in a rolling deploy."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis
import socketio
from harness import TIMEOUT, Client, Clients, Cluster, linked, op, redis_server, until
from instances import instance


@pytest.fixture
def queue() -> Iterator[str]:
    with redis_server() as url:
        yield url


async def subscribed(queue: str, count: int) -> None:
    with redis.Redis.from_url(queue) as connection:
        await until(lambda: connection.pubsub_numsub("socketio")[0][1] == count)


async def check_commands(sender: Client, other: Client) -> None:
    """The last event shows that nothing before it is lost or repeated."""
    for client in (sender, other):
        client.events.clear()
    await sender.do(op("enter_room", sid=other.id, room="team"), op("enter_room", sid=other.id, room="left"))
    await sender.do(op("leave_room", sid=other.id, room="left"), op("emit", event="missed", to="left"))
    await sender.do(op("emit", event="team", data=b"bytes", to="team"), op("close_room", room="team"))
    await sender.do(op("emit", event="missed", to="team"), op("emit", event="own", ignore_queue=True))
    assert await sender.do(op("call", event="question", data=7, to=other.id, timeout=TIMEOUT)) == [7]
    # The broadcasts of an earlier pair can still be on their way to these clients.
    pair = sender.id + other.id
    others = op("emit", event="others", data=pair, to="lobby", skip_sid=sender.id)
    await sender.do(others, op("emit", event="last", data=pair))
    await until(lambda: all(("last", pair) in client.events for client in (sender, other)))

    def of_pair(client: Client) -> list[tuple]:
        return [event for event in client.events if event[0] not in ("others", "last") or event[1] == pair]

    assert of_pair(sender) == [("own",), ("last", pair)]
    assert of_pair(other) == [("team", b"bytes"), ("question", 7), ("others", pair), ("last", pair)]


@pytest.mark.parametrize("variant", ["aiohttp", "flask"])
async def test_neighbouring_modes_lose_and_repeat_nothing(
    clients: Clients, tmp_path: Path, queue: str, variant: str
) -> None:
    # Three processes behind one node stand for the instances of a cluster.
    script = f"""set -- auto listen replace; shift $NODE_APP_INSTANCE; echo "mode $1 $$"
        STARLING_RUN_ADAPTER=$1 exec python -m service {variant}"""
    with (
        instance(tmp_path, f"python -m service {variant}", None, QUEUE=queue) as old,
        instance(tmp_path, script, "start --workers 3", QUEUE=queue) as new,
    ):
        await new.links()
        await old.listens()
        by_pid: dict[int, Client] = {}

        async def has_reached_all() -> bool:
            client = await clients.connect(new.url)
            by_pid[await client.call("pid", timeout=TIMEOUT)] = client
            return len(by_pid) == 3

        await until(has_reached_all)
        pids = dict(re.findall(r"^mode (\w+) (\d+)", new.log(), re.MULTILINE))
        keep, listen, replace = (by_pid[int(pids[mode])] for mode in ("auto", "listen", "replace"))
        stock = await clients.connect(old.url)
        await subscribed(queue, 3)

        job = socketio.RedisManager(queue, write_only=True)
        for number in range(2):
            job.emit("job", number, to="lobby")
        for client in (stock, keep, listen):
            assert await client.received(2) == [("job", 0), ("job", 1)]
        assert replace.events == []

        async def has_counted() -> bool:
            return bool(re.search(r'"received":4\b', await new.command("status", "--json")))

        await until(has_counted)

        pairs = [(stock, keep), (keep, listen), (listen, replace)]
        for first, second in pairs:
            await check_commands(first, second)
            await check_commands(second, first)
        for sender, other in reversed(pairs):
            await sender.do(op("disconnect", sid=other.id))
            await until(lambda other=other: other.disconnects == ["server disconnect"])


async def test_kept_manager_refuses_recovery(tmp_path: Path, queue: str) -> None:
    with instance(tmp_path, "python -m service aiohttp", "start --recover", QUEUE=queue) as service:
        await service.prints("recover would lose the events that go through AsyncRedisManager")
        assert await until(service.process.poll) == 1


async def test_separate_worker_names_the_manager_that_it_replaces(
    cluster: Cluster, queue: str, caplog: pytest.LogCaptureFixture
) -> None:
    async with linked(cluster, socketio.AsyncServer(client_manager=socketio.AsyncRedisManager(queue))):
        assert "AsyncRedisManager, which cuts off the other instances and the jobs" in caplog.text
