"""Jobs and servers that use Redis, beside workers."""

import asyncio
import collections
import datetime
import json
import os
import pickle
import sys

import celery
import flask
import flask_socketio
import pytest
import redis
import socketio
from harness import (
    PACKAGE,
    TESTS,
    TIMEOUT,
    WORKER_KEY,
    redis_server,
    running_cluster,
    served,
    until,
)
from starling_worker import use_starling


@pytest.fixture(scope="module")
def queue():
    with redis_server() as url:
        yield url


@pytest.fixture(scope="module")
def cluster(queue, tmp_path_factory):
    bridge = f'[bridge.redis]\nurl = "{queue}"\nmode = "both"\ncommands = ["join", "leave", "disconnect"]\n'
    with running_cluster(tmp_path_factory.mktemp("bridged"), bridge) as cluster:
        yield cluster


@pytest.fixture(scope="module", autouse=True)
def site(cluster):
    site = flask_socketio.SocketIO(flask.Flask(__name__), async_mode="threading")
    for namespace in ("/", "/other"):
        site.on_event("connect", lambda _auth: flask_socketio.join_room("lobby"), namespace)
    starling = use_starling(site, cluster.nodes[0].admin, key=WORKER_KEY, serve_clients=True)
    yield site
    starling.close(0)


async def wait_for_route(client, emit):
    """Emits until the bridge has subscribed, or has found the server."""
    arrived = []
    client.on("probe", lambda: arrived.append(True))
    await until(lambda: arrived or emit("probe", None, to="lobby"))


def wait_until_every_node_has_polled(cluster, queue):
    """A server misses an operation if the node that sends the first copy has not found that server yet."""
    polls = collections.Counter()
    with redis.Redis.from_url(queue, socket_timeout=TIMEOUT) as connection, connection.monitor() as monitor:
        # A node polls again only after it has applied the previous reply.
        while sum(count > 1 for count in polls.values()) < len(cluster.nodes):
            command = monitor.next_command()
            if command["command"] == "PUBSUB NUMSUB socketio":
                polls[command["client_port"]] += 1


async def member(urls, clients, queue):
    client = await clients.connect(urls[1], namespaces=["/", "/other"])
    await wait_for_route(client, socketio.RedisManager(queue, write_only=True).emit)
    return client


async def test_celery_tasks_emit_to_a_client_of_flask(cluster, urls, clients, queue):
    client, ways = await member(urls, clients, queue), ["emitter", "message_queue", "forked worker"]
    settings = {"REDIS_URL": queue, "STARLING_URL": cluster.nodes[0].admin, "WORKER_KEY": WORKER_KEY}
    environment = {**os.environ, **settings, "PYTHONPATH": str(PACKAGE / "src")}
    command = "-B -m celery -A celery_tasks worker --concurrency 2 --max-tasks-per-child 1 --without-mingle"
    pool = await asyncio.create_subprocess_exec(sys.executable, *command.split(), cwd=TESTS, env=environment)
    try:
        with celery.Celery(broker=queue) as app:
            for way in ways:
                app.send_task("report", [way, client.id])
        await client.received(60)
    finally:
        pool.terminate()
        await pool.wait()
    for way in ways:
        assert [step for event, step in client.events if event == way] == list(range(20))


VALUE = {"z": [None, True, -1, 300, 70_000, -(2**40), 1.5, 'é"' * 200], "a": {"b": []}}
DATA = [None, VALUE, [1], [1, 2], (), (1, [2]), (VALUE, VALUE, 3, 4), b"x", {"file": bytes(300)}]
EVENTS = [("n", *(data if isinstance(data, tuple) else () if data is None else (data,))) for data in DATA]


def old_message(data):
    """What python-socketio pickles before 5.14, and writes as JSON in 5.14."""
    rest = {"namespace": "/", "room": "lobby", "skip_sid": None, "callback": None, "host_id": "job"}
    return {"method": "emit", "event": "n", "data": data, **rest}


async def test_jobs_of_every_version_emit_and_objects_are_refused(urls, clients, queue):
    client, manager = await member(urls, clients, queue), socketio.RedisManager(queue, write_only=True)
    cycle, doubled = [], [0]
    cycle.append(cycle)
    for _ in range(60):
        doubled = [doubled, doubled]
    refused = [pickle.dumps(old_message(data)) for data in (datetime.date.min, cycle, doubled)]
    refused += [pickle.dumps(old_message(1))[:length] for length in range(60)]
    refused += [json.dumps({**old_message(1), "room": room}) for room in ([], "", {})]
    refused += ['{"method": "disconnect"}', '{"method": "close_room", "room": null}']
    pickled = [pickle.dumps(old_message(data), protocol) for protocol in (3, 4, 5) for data in DATA]
    with redis.Redis.from_url(queue) as connection:
        for message in [*refused, *pickled, json.dumps(old_message([1, 2]))]:
            connection.publish("flask-socketio", message)
    for data in DATA:
        manager.emit("n", data, to="lobby")
    expected = [*EVENTS * 3, ("n", [1, 2]), *EVENTS]
    assert await client.received(len(expected)) == expected
    assert list(client.events[1][1]) == ["z", "a"]


async def test_a_server_with_the_redis_manager_runs_beside_a_worker(cluster, site, urls, clients, queue):
    old = socketio.AsyncServer(async_mode="aiohttp", client_manager=socketio.AsyncRedisManager(queue), namespaces="*")
    async with served(old, clients) as url:
        stayed, moved = await clients.connect(url, namespaces=["/", "/other"]), await member(urls, clients, queue)
        await old.enter_room(stayed.id, "lobby")
        await wait_for_route(stayed, site.emit)
        await asyncio.wait_for(asyncio.to_thread(wait_until_every_node_has_polled, cluster, queue), TIMEOUT)
        await old.enter_room(moved.id, 5)
        site.server.enter_room(stayed.id, 5)
        await until(lambda: 5 in old.rooms(stayed.id) and 5 in site.server.rooms(moved.id))
        for data in DATA:
            site.server.emit("n", data, to=5)
        assert await stayed.received(len(DATA)) == await moved.received(len(DATA)) == EVENTS
        await old.emit("old", namespace="/other", skip_sid=stayed.get_sid("/other"))
        site.emit("new", namespace="/other", skip_sid=moved.get_sid("/other"))
        await until(lambda: stayed.other_events and moved.other_events)
        assert await old.call("question", (1, 2), to=moved.id, timeout=TIMEOUT) == (1, 2)
        await old.leave_room(moved.id, "lobby")
        site.server.leave_room(stayed.id, "lobby")
        site.close_room(5)
        await until(lambda: len(old.rooms(stayed.id)) == len(site.server.rooms(moved.id)) == 1)
        await old.disconnect(moved.id)
        site.server.disconnect(stayed.id)
        await until(lambda: stayed.disconnects and moved.disconnects)
        assert (stayed.other_events, moved.other_events) == ([("new",)], [("old",)])
        assert stayed.events == moved.events[:-1] == EVENTS
