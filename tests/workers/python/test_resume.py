"""Connections that outlive their worker. The nodes may still hold those of earlier tests, so handlers check `auth`."""

import asyncio
import contextlib
import secrets
import uuid

import flask
import flask_socketio
import pytest
import socketio
from harness import TIMEOUT, WORKER_KEY, Worker, op, running, until
from starling_worker import use_starling


@contextlib.asynccontextmanager
async def linked(cluster, sio):
    options = {"url": cluster.nodes[0].admin, "key": WORKER_KEY, "resume": True, "serve_clients": True}
    is_async = isinstance(sio, socketio.AsyncServer)
    starling = await use_starling(sio, **options) if is_async else use_starling(sio, **options)
    try:
        yield starling
    finally:
        await (starling.close() if is_async else asyncio.to_thread(starling.close))


@pytest.mark.parametrize("kind", ["asyncio", "threading"])
async def test_crash_keeps_ids_rooms_and_sessions(cluster, urls, clients, kind):
    room, url = f"chat:{secrets.token_hex(4)}", cluster.nodes[0].admin
    with running(Worker(kind, "a", url, resume=True)) as (old,):
        client = await clients.connect(urls[1], namespaces=["/", "/other"], transports=["polling"])
        reader = await clients.connect(urls[2], auth={"do": [op("join", sid="self", room=room, last=9)]})
        await client.do(
            op("enter_room", sid=client.id, room=5),
            op("save_session", sid=client.id, session={"key": b"\xff"}),
            op("emit", event="before", to=room),
            op("sleep", seconds=1),
        )
        with running(Worker(kind, "b", url, resume=True)):
            old.process.kill()
            old.process.wait()
            await until(lambda: cluster.nodes[1].worker_names() == {"b"})
            session, rooms = await client.do(op("get_session", sid=client.id), op("rooms", sid=client.id))
            assert (session, set(rooms)) == ({"key": b"\xff"}, {client.id, 5})
            assert await client.call("echo", 1, namespace="/other", timeout=TIMEOUT) == 1
            await reader.do(op("emit", event="after", to=room))
            assert await reader.received(2) == [("before",), ("after",)]
            assert client.disconnects == reader.disconnects == []


async def test_stop_finishes_handlers_and_hides_the_disconnect(cluster, urls, clients, monkeypatch):
    monkeypatch.setattr("starling_worker._events.releaser._CLIENT_ACK_SECONDS", TIMEOUT)
    old, new, seen = socketio.AsyncServer(), socketio.AsyncServer(), []
    team, token = uuid.uuid4(), {"token": 1}
    old.on("connect", lambda sid, environ, auth: auth == token and seen.append(environ["starling.resumed"]))

    @old.event
    async def slow(sid):
        connection = old.eio.sockets[old.manager.eio_sid_from_sid(sid, "/")]._connection
        await old.emit("started", to=sid)
        await until(lambda: connection.release)
        await old.save_session(sid, {"answer": await old.call("question", 42, to=sid)})
        await old.emit("question", 43, to=sid, callback=seen.append)
        return "done"

    @old.event
    async def disconnect(sid, reason):
        await old.leave_room(sid, "lobby")
        await old.save_session(sid, {})
        await old.emit("left", reason, to="lobby")

    @new.event
    async def connect(sid, environ, auth):
        if auth != token:
            return False
        seen.append((environ["starling.resumed"], sid, auth, await new.get_session(sid)))
        await new.leave_room(sid, team)
        await new.enter_room(sid, "new")
        for room in (team, "lobby", "new", sid, None):
            await new.emit("connect handler", str(room), to=room)

    async with linked(cluster, old):
        client = await clients.connect(urls[1], auth=token)
        for room in ("lobby", team):
            await old.enter_room(client.id, room)
        reply = asyncio.create_task(client.call("slow", timeout=TIMEOUT))
        await client.received(1)
    assert await reply == "done"
    async with linked(cluster, new):
        new.on("ping", lambda sid: None)
        await client.call("ping", timeout=TIMEOUT)
        await new.emit("secret", to=team)
        await new.emit("end", to="lobby")
        assert (await client.received(9))[3:] == [
            ("left", "server shutting down"),
            *[("connect handler", room) for room in ("lobby", "new", client.id, "None")],
            ("end",),
        ]
    assert seen == [False, 43, (True, client.id, token, {"answer": 42})]
    assert client.disconnects == [] and not (old.environ or old.eio.sockets or old.manager.rooms)


async def test_held_input_starts_in_order_on_threads(cluster, urls, clients):
    handled = []

    def application():
        sio = flask_socketio.SocketIO(flask.Flask(__name__), async_mode="threading")
        sio.on_event("n", handled.append)
        return sio

    async with linked(cluster, application()):
        client = await clients.connect(urls[1])
    for n in range(80):
        await client.emit("n", n)
    async with linked(cluster, application()):
        await until(lambda: len(handled) == 80)
    assert handled == list(range(80))


async def test_scaling_out_moves_clients_that_the_old_worker_still_reaches(cluster, urls, clients):
    old, new, moved = socketio.AsyncServer(), socketio.AsyncServer(), []
    new.on("connect", lambda sid, environ, auth: auth == {"scales": 1} and moved.append(sid))
    async with linked(cluster, old):
        everyone = [await clients.connect(urls[1], auth={"scales": 1}) for _ in range(24)]
        async with linked(cluster, new):
            sid = (await until(lambda: moved))[0]
            (client,) = (each for each in everyone if each.id == sid)
            await old.emit("plain", to=sid)
            await old.emit("local", to=sid, ignore_queue=True)
            assert await old.call("ask", 1, to=sid, timeout=TIMEOUT) == 1
            assert client.events == [("plain",), ("local",), ("ask", 1)]
    assert not any(each.disconnects for each in everyone)


@pytest.mark.parametrize("always_connect", [False, True])
async def test_client_that_cannot_resume_connects_again(cluster, urls, clients, caplog, always_connect):
    old, new, fresh = socketio.AsyncServer(), socketio.AsyncServer(always_connect=always_connect), set()
    causes = {"refusal", "session"} if always_connect else {"refusal", "session", "exception"}

    @new.event
    def connect(sid, environ, auth):
        if not environ["starling.resumed"]:
            return fresh.add(auth["cause"])
        if auth["cause"] == "exception":
            raise RuntimeError("a deliberate failure")
        return auth["cause"] != "refusal"

    async with linked(cluster, old) as starling:
        by_cause = {cause: await clients.connect(urls[1], reconnection=True, auth={"cause": cause}) for cause in causes}
        await old.save_session(by_cause["session"].id, {"value": object()})
        async with linked(cluster, new):
            await starling.close()
            await until(lambda: fresh == causes)
    assert not any(client.refusals for client in by_cause.values())
    assert caplog.text.count("it contains a value of type object") == 1


async def test_worker_that_refuses_costs_no_client_until_the_old_one_closes(cluster, urls, clients):
    old, new, token, tried, ends = socketio.AsyncServer(), socketio.AsyncServer(), {"refused": 1}, [], {}
    old.on("connect", lambda sid, environ, auth: auth == token)
    old.on("ping", lambda sid: "old")

    @old.event
    async def disconnect(sid, reason):
        ends.setdefault(sid, []).append((reason == "server shutting down", await old.get_session(sid)))

    @new.event
    def connect(sid, environ, auth):
        tried.append(environ["starling.trial"] and auth == token)
        return False

    async with linked(cluster, old) as starling:
        everyone = [await clients.connect(urls[1], auth=token) for _ in range(24)]
        sids = [client.id for client in everyone]
        for sid in sids:
            await old.save_session(sid, {"id": sid})
        async with linked(cluster, new):
            await until(lambda: any(tried))
            assert {await client.call("ping", timeout=TIMEOUT) for client in everyone} == {"old"} and not ends
            await starling.close(window=3)
    assert ends == {sid: [(True, {"id": sid}), (False, {"id": sid})] for sid in sids}
