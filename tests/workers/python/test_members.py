"""The public API of python-socketio's servers and managers, member by member.

The calls must give the same results and events on a stock server with the Redis manager and on both kinds of worker.
Every other member warns or raises with the remedy, or is listed with the reason.
"""

import inspect
from functools import partial

import engineio
import pytest
import redis
import socketio
from harness import SERVERS, WORKER_KEY, linked, redis_server, run, served, until
from starling_worker import StarlingError, use_starling


def calls(sid, eio_sid):
    """Each is the name of a member of the server, or of its manager, and the arguments."""
    return [
        ("enter_room", sid, "a"),
        ("manager.enter_room", sid, "/", 5),
        ("rooms", sid),
        ("emit", "n", (1, b"x"), "a"),
        ("manager.emit", "n", [2], "/", 5),
        ("send", 3),
        ("manager.get_participants", "/", ["a", 5]),
        ("leave_room", sid, "a"),
        ("manager.leave_room", sid, "/", 5),
        ("emit", "left", None, ["a", 5]),
        ("enter_room", sid, "b"),
        ("enter_room", sid, "c"),
        ("close_room", "b"),
        ("manager.close_room", "c", "/"),
        ("emit", "closed", None, ["b", "c"]),
        ("save_session", sid, {"user": 1}),
        ("get_session", sid),
        ("transport", sid),
        ("manager.get_namespaces",),
        ("manager.get_rooms", sid, "/"),
        ("manager.is_connected", sid, "/"),
        ("manager.is_pre_connected", sid, "/"),
        ("manager.is_pre_disconnected", sid, "/"),
        ("manager.is_sid_room", "/", sid),
        ("manager.can_disconnect", sid, "/"),
        ("manager.eio_sid_from_sid", sid, "/"),
        ("manager.sid_from_eio_sid", eio_sid, "/"),
        ("call", "question", (1, 2), sid),
        ("disconnect", "unknown"),
        ("manager.disconnect", sid, "/"),
        ("sleep", 0),
        ("shutdown",),
    ]


WARNED_OPTIONS = {
    "ping_interval": 1,
    "ping_timeout": 1,
    "max_http_buffer_size": 1,
    "allow_upgrades": False,
}
WITHOUT_CALL = {
    "warns or raises": "instrument client_manager",
    "refuses direct clients, as test_options shows": "attach handle_request",
    "tested in other files": "on event register_namespace get_environ start_background_task serializer always_connect "
    "async_handlers async_mode namespaces cors_allowed_origins",
    "implemented by python-socketio above the parts that a worker replaces": "session reason reserved_events logger "
    "json is_asyncio_based allow_binary_packets max_binary_attachment_count kwargs manager.name",
    "applied to the handshake": "transports cors_trust_forwarded_headers cors_credentials cookie",
    "tunes the replaced transport": "http_compression compression_threshold monitor_clients",
    "called by the server in the calls above": "manager.connect manager.pre_connect manager.pre_disconnect "
    "manager.initialize manager.set_server manager.trigger_callback manager.basic_enter_room manager.basic_leave_room "
    "manager.basic_close_room manager.basic_disconnect",
}


def test_every_public_member_is_accounted_for():
    members = {*dir(socketio.Server), *dir(socketio.AsyncServer)}
    members |= {f"manager.{name}" for kind in (socketio.RedisManager, socketio.AsyncRedisManager) for name in dir(kind)}
    members |= {name for kind in (socketio.Server, engineio.Server) for name in inspect.signature(kind).parameters}
    known = {*(name for name, *_ in calls("", "")), *WARNED_OPTIONS, *" ".join(WITHOUT_CALL.values()).split()}
    assert {name for name in members if not name.rpartition(".")[2].startswith("_")} == known


async def observe(sio, client):
    sid, results = client.id, []
    await until(lambda: sio.manager.is_connected(sid, "/"))
    eio_sid = sio.manager.eio_sid_from_sid(sid, "/")
    for name, *args in calls(sid, eio_sid):
        owner, _, member = name.rpartition(".")
        result = await run(getattr(sio.manager if owner else sio, member), *args)
        results.append(repr((name, list(result) if inspect.isgenerator(result) else result)))
    await until(lambda: client.disconnects)
    return [each.replace(sid, "SID").replace(eio_sid, "EIO") for each in results], client.events, client.disconnects


@pytest.mark.parametrize("server", SERVERS)
async def test_the_members_work_as_with_the_redis_manager(cluster, urls, clients, server):
    with redis_server() as queue:
        stock = socketio.AsyncServer(async_mode="aiohttp", client_manager=socketio.AsyncRedisManager(queue))
        async with served(stock, clients) as url:
            expected = await observe(stock, await clients.connect(url))
    sio = server()
    async with linked(cluster, sio, serve_clients=True):
        assert await observe(sio, await clients.connect(urls[1])) == expected


# The first calls reach the client through the other server. The later ones know only a server's own clients.
REMOTE_CALLS = [
    ("enter_room", "SID", "a"),
    ("manager.enter_room", "SID", "/", 5),
    ("emit", "n", (1, b"x"), "a"),
    ("manager.emit", "n", [2], "/", 5),
    ("emit", "skipped", None, "a", None, "SID"),
    ("send", 3, "SID"),
    ("leave_room", "SID", "a"),
    ("manager.close_room", 5, "/"),
    ("emit", "left", None, ["a", 5]),
    ("call", "question", (1, 2), "SID"),
    ("rooms", "SID"),
    ("get_environ", "SID"),
    ("get_session", "SID"),
    ("save_session", "SID", {}),
    ("transport", "SID"),
    ("manager.is_connected", "SID", "/"),
    ("manager.get_participants", "/", "SID"),
    ("disconnect", "SID"),
]


async def observe_remotely(sio, client):
    results, arrived = [], []
    client.on("probe", lambda: arrived.append(True))

    async def probe():
        """A Redis manager subscribes in the background."""
        await run(sio.emit, "probe")
        return arrived

    await until(probe)
    for name, *args in REMOTE_CALLS:
        owner, _, member = name.rpartition(".")
        args = [client.id if each == "SID" else each for each in args]
        try:
            result = await run(getattr(sio.manager if owner else sio, member), *args)
        except KeyError as error:
            result = repr(error)
        results.append((name, list(result) if inspect.isgenerator(result) else result))
    await until(lambda: client.disconnects)
    return results, client.events, client.disconnects


@pytest.mark.parametrize("server", SERVERS)
async def test_the_members_reach_a_client_of_another_server_as_with_the_redis_manager(cluster, urls, clients, server):
    with redis_server() as queue:
        holder, caller = (
            socketio.AsyncServer(async_mode="aiohttp", client_manager=socketio.AsyncRedisManager(queue))
            for _ in range(2)
        )
        async with served(holder, clients) as holder_url, served(caller, clients) as caller_url:
            # A server listens for acks only after its first client.
            await clients.connect(caller_url)
            await until(lambda: subscribers(queue) == 1)
            expected = await observe_remotely(caller, await clients.connect(holder_url))
    assert expected[1] == [("n", 1, b"x"), ("n", [2]), ("message", 3), ("question", 1, 2)]
    link, sio = partial(run, use_starling, url=cluster.nodes[0].admin, key=WORKER_KEY), server()
    workers = [await link(socketio.AsyncServer(), serve_clients=True), await link(sio, serve_clients=False)]
    try:
        assert await observe_remotely(sio, await clients.connect(urls[1])) == expected
    finally:
        for worker in workers:
            await run(worker.close, 0)


def subscribers(queue):
    with redis.Redis.from_url(queue) as connection:
        return connection.pubsub_numsub("socketio")[0][1]


async def test_what_cannot_work_names_the_remedy(cluster, urls, clients, caplog):
    class Custom(socketio.AsyncManager):
        pass

    sio = socketio.AsyncServer(client_manager=Custom(), **WARNED_OPTIONS)
    async with linked(cluster, sio, serve_clients=True):
        sio.instrument(auth=False)
        client = await clients.connect(urls[0])
        with pytest.raises(StarlingError, match="use emit"):
            await sio.eio.send(sio.manager.eio_sid_from_sid(client.id, "/"), "text")
    for text in [*WARNED_OPTIONS, "Admin UI", "starling_worker.Emitter"]:
        assert text in caplog.text
