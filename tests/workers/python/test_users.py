"""`identify`, `count`, `presence` and the status events, on real nodes."""

import asyncio
import contextlib
import multiprocessing
import os
import secrets
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import flask
import flask_socketio
import pytest
import socketio
from harness import (
    SERVERS,
    TIMEOUT,
    WORKER_KEY,
    RecoveringClient,
    Worker,
    linked,
    op,
    run,
    running,
    running_cluster,
    until,
)
from starling_worker import Count, Emitter, PresentUser, StarlingError


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    settings = '[cluster]\npresence_ghost = "1s"\n'
    with running_cluster(tmp_path_factory.mktemp("users"), settings, 'offline_after = "1s"') as cluster:
        yield cluster


class App:
    """Names the user in `auth` and enters it into `room`. It records the connect handlers that get past `identify`."""

    def __init__(self, create=socketio.AsyncServer, room=None):
        self.sio, self.room, self.starling = create(), room or secrets.token_hex(4), None
        self.connects, self.disconnects = [], []

        def name(sid, environ, auth):
            # The application's own error handling must not continue with another user's session.
            with contextlib.suppress(Exception):
                if "user" in auth:
                    self.starling.identify(sid, auth["user"], {"token": auth.get("token")})
            kind = next((each for each in ("trial", "resumed", "recovered") if environ[f"starling.{each}"]), "new")
            self.connects.append(kind)

        def blocking(sid, environ, auth):
            name(sid, environ, auth)
            self.sio.enter_room(sid, self.room)
            return auth.get("accept", True)

        async def awaiting(sid, environ, auth):
            name(sid, environ, auth)
            await self.sio.enter_room(sid, self.room)
            return auth.get("accept", True)

        self.sio.on("connect", awaiting if self.sio.is_asyncio_based() else blocking)
        self.sio.on("disconnect", lambda sid, reason: self.disconnects.append(sid))

    @contextlib.asynccontextmanager
    async def linked(self, cluster, **options):
        async with linked(cluster, self.sio, **options) as self.starling:
            yield self.starling

    async def users(self):
        return {each.user: each.info for each in (await run(self.starling.presence, self.room)).users}


def recovering(clients, like=None):
    client = clients.create(kind=RecoveringClient)
    client.recovery = dict(like.recovery) if like else {}
    return client


@pytest.mark.parametrize("create", SERVERS)
async def test_workers_and_emitters_count_and_list_users(cluster, urls, clients, create):
    app = App(create, room=5)
    async with app.linked(cluster) as starling:
        names = ["ann", "ann", "ann", "bob & co", "çyd"]
        tabs = [await clients.connect(urls[n % 3], auth={"user": user, "token": 1}) for n, user in enumerate(names)]
        guest = await clients.connect(urls[2], auth={"guest": True})
        with Emitter(cluster.nodes[1].admin, key=WORKER_KEY) as emitter:
            for source in (starling, emitter):
                assert await run(source.count, 5) == await run(source.count) == Count(6, 3, True)
                assert await run(source.count, "5") == await run(source.count, namespace="/b") == Count(0, 0, True)
                assert await run(source.count, "\ud800") == Count(0, 0, True)
                first = await run(source.presence, 5, limit=2)
                last = await run(source.presence, 5, limit=2, after=first.next)
                assert first.users == (PresentUser("ann", {"token": 1}, 3), PresentUser("bob & co", {"token": 1}, 1))
                assert (last.users, last.next, last.complete) == ((PresentUser("çyd", {"token": 1}, 1),), None, True)
            await run(emitter.enter_room, guest.id, "job")
            assert await run(emitter.count, "job") == Count(1, 0, True)
        for tab in tabs[:3]:
            await run(app.sio.enter_room, tab.id, "kitchen")
            assert await run(starling.count, "kitchen") == Count(1, 1, True)
            await run(app.sio.leave_room, tab.id, "kitchen")
            assert await run(starling.count, "kitchen") == Count(0, 0, True)
        starling.identify(guest.id, "dee")
        starling.identify(tabs[3].id, None)
        await run(app.sio.disconnect, gone := tabs[4].id)
        starling.identify(gone, "eve")
        assert await app.users() == {"ann": {"token": 1}, "dee": None}
        assert set(app.sio.rooms(guest.id)) == {guest.id, 5, "job"}
        await run(app.sio.close_room, 5)
        assert await run(starling.count, 5) == Count(0, 0, True)


async def test_largest_and_oddest_identities_pass_the_node(cluster, urls, clients):
    app, nested = App(), []
    for _ in range(300):
        nested = [nested]
    async with app.linked(cluster) as starling:
        client = await clients.connect(urls[0], auth={"guest": True})
        for user, info in (("é" * 128, "é" * 511), ("\u2028 /?", nested), ("big", 10**400), ("nul", "\0")):
            starling.identify(client.id, user, info)
            assert await app.users() == {user: info}


async def test_query_in_a_connect_handler_includes_the_client_only_after_its_own_change(cluster, urls, clients):
    sio, seen = socketio.AsyncServer(), []

    @sio.event
    async def connect(sid, environ, auth):
        starling.identify(sid, auth["user"])
        if (await starling.count("call")).sockets == 2:
            raise socketio.exceptions.ConnectionRefusedError("full")
        await sio.enter_room(sid, "call")
        seen.append([each.user for each in (await starling.presence("call")).users])

    async with linked(cluster, sio) as starling:
        for url, user in zip(urls, ("ann", "bob"), strict=False):
            await clients.connect(url, auth={"user": user})
            await until(lambda user=user: seen and user in seen[-1])
        third = await clients.attempt(urls[2], auth={"user": "cyd"})
        assert await until(lambda: third.refusals) == [{"message": "full"}]
        assert seen == [["ann"], ["ann", "bob"]]


async def test_burst_of_queries(cluster, urls, clients):
    app = App()
    async with app.linked(cluster) as starling:
        await clients.connect(urls[1], auth={"user": "ann"})
        rooms = [app.room] * 1000 + list(range(100))
        counts = await asyncio.gather(*map(starling.count, rooms))
        assert [each.users for each in counts] == [1] * 1000 + [0] * 100


@pytest.mark.parametrize("create", SERVERS)
async def test_saved_identity_wins_after_a_resume(cluster, urls, clients, create):
    old = App(create)
    new = App(create, old.room)
    async with old.linked(cluster, resume=True) as starling:
        _, bob, cyd = [await clients.connect(url, auth={"user": url}) for url in urls]
        starling.identify(bob.id, None)
        starling.identify(cyd.id, "dee", "changed")
        async with new.linked(cluster, resume=True):
            await run(starling.close, 1)
            await until(lambda: new.connects.count("resumed") == 3)
            assert await new.users() == {urls[0]: {"token": None}, "dee": "changed"}


@pytest.mark.parametrize("create", SERVERS)
async def test_session_goes_to_its_user_whatever_the_token(cluster, urls, clients, create):
    app = App(create)
    async with app.linked(cluster, recover=True):
        owner = await recovering(clients).open(urls[0], {"user": "ann", "token": 1})
        await run(app.sio.save_session, sid := owner.id, {"cart": 3})
        stranger = await recovering(clients, owner).open(urls[1], {"user": "bob", "token": 2})
        refused = await recovering(clients, owner).open(urls[1], {"user": "ann", "accept": False}, wait=False)
        await until(lambda: refused.refusals)
        assert (stranger.connects, sid in app.disconnects, owner.connected) == (["new"], False, True)
        # The old socket is still connected at the first recovery, and has ended at the second.
        second = await recovering(clients, owner).open(urls[1], {"user": "ann", "token": 3})
        await second.lose_network()
        await until(lambda: not app.sio.rooms(sid))
        await run(app.sio.emit, "missed", to=sid)
        await second.open(urls[2], {"user": "ann", "token": 4})
        assert (await second.received(1), second.id) == ([("missed",)], sid)
        assert await run(app.sio.get_session, sid) == {"cart": 3}
        assert await app.users() == {"ann": {"token": 4}, "bob": {"token": 2}}
        assert app.connects == ["new", *["trial", "new"] * 2, *["trial", "recovered"] * 2]
        assert len(app.sio.environ) == len(app.sio.eio.sockets)


@pytest.mark.parametrize("create", SERVERS)
@pytest.mark.parametrize("later", ["bob", None])
async def test_session_is_declined_after_a_change_of_user(cluster, urls, clients, create, later):
    app = App(create)
    async with app.linked(cluster, recover=True) as starling:
        client = await recovering(clients).open(urls[0], {"user": "ann"})
        starling.identify(sid := client.id, later)
        await run(app.sio.save_session, sid, {"private": True})
        await client.lose_network()
        await until(lambda: app.disconnects)
        await run(app.sio.emit, "private", to=sid)
        await client.open(urls[1], {"user": "ann"})
        await run(app.sio.emit, "end", to=client.id)
        assert (await client.received(1), await run(app.sio.get_session, client.id)) == ([("end",)], {})
        assert (app.connects, app.disconnects, list(await app.users())) == (["new", "new"], [sid], ["ann"])


async def test_identity_from_an_event_returns_with_the_session(cluster, urls, clients):
    app = App()
    async with app.linked(cluster, recover=True) as starling:
        client = await recovering(clients).open(urls[0], {"guest": True})
        starling.identify(client.id, "ann", 1)
        for url in urls[1:]:
            await client.lose_network()
            await client.open(url, {"guest": True})
            assert (client.connects[-1], await app.users()) == ("recovered", {"ann": 1})


@pytest.mark.parametrize("create", SERVERS)
async def test_status_events_outlast_a_failure_and_a_deploy(cluster, urls, clients, create, caplog):
    old, new, user, events = App(create), App(create), secrets.token_hex(4), []

    def record(name):
        if len(events) == 0:
            events.append("failed")
            raise RuntimeError("a deliberate failure")
        events.append(name)

    def slow(event):
        if event.user == user:
            record("started")
            time.sleep(1)
            record("finished")

    async with old.linked(cluster, resume=True) as starling:
        starling.on("online", (lambda event: asyncio.to_thread(slow, event)) if old.sio.is_asyncio_based() else slow)
        client = await clients.connect(urls[0], auth={"user": user})
        await until(lambda: "started" in events)
        async with new.linked(cluster, resume=True):
            for name in ("online", "offline"):
                new.starling.on(name)(lambda event, name=name: event.user == user and record((name, event.online)))
            await run(starling.close, 0.5)
            assert events == ["failed", "started", "finished"] and "a deliberate failure" in caplog.text
            await until(lambda: new.connects)
            await client.disconnect()
            await until(lambda: ("offline", False) in events)
            assert events[3:] == [("offline", False)]


async def test_flask(cluster, urls, clients):
    app, online = flask.Flask("shop"), {}
    app.secret_key = "secret for tests"
    sio = flask_socketio.SocketIO(app, async_mode="threading")
    sio.on_error_default(lambda error: flask_socketio.emit("error"))

    @sio.event
    def connect(auth):
        starling.identify(flask.request.sid, flask.session["user"])

    @sio.event
    def visit():
        flask.session["visits"] = flask.session.get("visits", 0) + 1
        flask_socketio.join_room("shop")
        return flask.session["visits"], [each.user for each in starling.presence("shop").users]

    async def visit_as(url, **session):
        cookie = "session=" + app.session_interface.get_signing_serializer(app).dumps(session)
        await client.open(url, headers={"Cookie": cookie})
        reply = await client.call("visit", timeout=TIMEOUT)
        await until(lambda: session["user"] in online)
        await client.lose_network()
        await until(lambda: not sio.server.environ)
        return reply

    async with linked(cluster, sio, recover=True) as starling:
        starling.on("online", lambda event: online.update({event.user: flask.current_app.name}))
        client = recovering(clients)
        assert await visit_as(urls[0], user="fay", issued=1) == (1, ["fay"])
        assert await visit_as(urls[1], user="fay", issued=2) == (2, ["fay"])
        assert await visit_as(urls[2], user="gus", issued=2) == (1, ["gus"])
        assert (online["fay"], client.events) == ("shop", [])


async def test_gevent(cluster, urls, clients):
    with running(Worker("gevent", "gevent", cluster.nodes[0].admin)):
        steps = [op("identify", sid="self", user="gil"), op("enter_room", sid="self", room="green")]
        client = await clients.connect(urls[1], auth={"do": [list(step) for step in steps]})
        assert await client.do(op("count", room="green")) == [{"sockets": 1, "users": 1, "complete": True}]


async def test_forked_child_counts_like_an_emitter(cluster, urls, clients):
    app, fork = App(SERVERS[1]), multiprocessing.get_context("fork")
    async with app.linked(cluster) as starling:
        await clients.connect(urls[1], auth={"user": "ann"})
        results = fork.Queue()
        child = fork.Process(target=lambda: results.put(starling.count(app.room)), daemon=True)
        child.start()
        assert await run(results.get, timeout=TIMEOUT) == Count(1, 1, True)
        await run(child.join, TIMEOUT)


def test_emitter_reports_a_wrong_key(cluster):
    with Emitter(cluster.nodes[0].admin, key="wrong") as emitter, pytest.raises(StarlingError, match="HTTP 401"):
        emitter.count()


async def test_frozen_and_killed_node(cluster, urls, clients):
    app, frozen = App(), cluster.nodes[0]
    async with app.linked(cluster) as starling:
        tabs = [await clients.connect(url, auth={"user": url}) for url in urls]
        assert await starling.count(app.room) == Count(3, 3, True)
        with Emitter([node.admin for node in cluster.nodes], key=WORKER_KEY) as emitter, ThreadPoolExecutor() as pool:
            frozen.process.send_signal(signal.SIGSTOP)
            await asyncio.to_thread(os.waitid, os.P_PID, frozen.process.pid, os.WSTOPPED | os.WNOWAIT)
            from_job = pool.submit(emitter.count, app.room)
            # The first query goes to the frozen node, and the second waits for its `SYNC`.
            first = asyncio.create_task(starling.count(app.room))
            await asyncio.sleep(0)
            await app.sio.enter_room(tabs[0].id, "kitchen")
            counts = await asyncio.gather(first, starling.count("kitchen"), asyncio.wrap_future(from_job))
            assert [each.complete for each in counts] == [False] * 3
        frozen.kill()

        async def has_settled():
            return await starling.count(app.room) == Count(2, 2, True)

        await until(has_settled)
