"""Connection state recovery. The nodes may still hold connections of earlier tests, which the handlers tolerate."""

import asyncio
import base64
import secrets
import socket
import time

import flask
import flask_socketio
import pytest
import socketio
from harness import SERVERS, TIMEOUT, RecoveringClient, linked, run, until
from starling_worker._events.releaser import Releaser

OPTIONS = {"recover": True, "serve_clients": True}


def recovering(clients, reconnection=False):
    return clients.create(reconnection, RecoveringClient)


@pytest.mark.parametrize("create", SERVERS)
async def test_network_loss_keeps_id_rooms_session_and_events(cluster, urls, clients, create):
    sio, recovered, room = create(), [], f"chat:{secrets.token_hex(4)}"
    # This handler has no parameter for `auth`.
    sio.on("connect", lambda sid, environ: recovered.append(environ["starling.recovered"]))
    async with linked(cluster, sio, **OPTIONS):
        client = await recovering(clients).open(urls[1])
        sid = client.id
        for each in (room, 5):
            await run(sio.enter_room, sid, each)
        await run(sio.save_session, sid, {"user": "ann"})
        await run(sio.emit, "before", "text", to=sid)
        await client.received(1)
        await client.lose_network()
        # The worker may or may not know of the loss yet.
        await run(sio.emit, "direct", b"x", to=sid)
        await until(lambda: not sio.rooms(sid))
        await run(sio.enter_room, sid, "later")
        for to in (room, 5, sid, "later", None, "other"):
            await run(sio.emit, "missed", str(to), to=to)
        await client.open(urls[2])
        await run(sio.emit, "end", to=sid)
        missed = [("missed", str(to)) for to in (room, 5, sid, "later", None)]
        assert await client.received(8) == [("before", "text"), ("direct", b"x"), *missed, ("end",)]
        assert (client.id, recovered) == (sid, [False, True])
        assert (set(sio.rooms(sid)), await run(sio.get_session, sid)) == ({sid, room, 5, "later"}, {"user": "ann"})


@pytest.mark.parametrize("resume", [False, True])
async def test_deploy_loses_nothing_that_handlers_emit(cluster, urls, clients, resume):
    room, auths = secrets.token_hex(4), []

    def application(version):
        sio = socketio.AsyncServer()

        @sio.event
        async def connect(sid, environ, auth):
            auths.append(auth)
            await sio.emit("hello", version, to=sid)
            await sio.enter_room(sid, room)
            await sio.emit("joined", version, to=room)

        @sio.event
        async def slow(sid):
            await sio.emit("started", to=sid)
            await asyncio.sleep(1)
            await sio.emit("finished", to=sid)

        @sio.event
        async def disconnect(sid, reason):
            await sio.leave_room(sid, room)
            await sio.emit("left", to=room)

        return sio

    async with linked(cluster, application("old"), resume=resume, **OPTIONS) as old:
        client = await recovering(clients).open(urls[1], {"user": room})
        await client.emit("slow")
        await client.received(3)
        await old.close(window=3 if resume else 0)
    async with linked(cluster, application("new"), resume=resume, **OPTIONS):
        if resume:
            await client.received(7)
            await client.lose_network()
        await until(lambda: client.eio.state == "disconnected")
        await client.open(urls[2], {"user": room})
        greeting = [("hello", "new"), ("joined", "new")]
        events = await client.received(10 if resume else 7)
        assert events[:3] == [("hello", "old"), ("joined", "old"), ("started",)]
        assert sorted(events[3:5]) == [("finished",), ("left",)]
        assert events[5:] == ([*greeting, ("left",), *greeting] if resume else greeting)
    assert client.connects == ["new", "recovered"] and auths.count({"user": room}) == 2 + resume


async def test_connection_that_ends_while_its_worker_releases_it_keeps_its_last_session(
    cluster, urls, clients, monkeypatch
):
    old, new, release = socketio.AsyncServer(), socketio.AsyncServer(), Releaser.release

    def release_late(self, connection, *arguments):
        """The node sees the end of the connection before the worker's last `SAVE`."""
        if "user" in connection.sessions.get("/", {}):
            connection.sessions["/"]["user"] = "after"
            client.eio.ws.get_extra_info("socket").shutdown(socket.SHUT_RDWR)
            time.sleep(0.3)
        return release(self, connection, *arguments)

    monkeypatch.setattr(Releaser, "release", release_late)
    async with linked(cluster, old, resume=True, **OPTIONS):
        client = await recovering(clients).open(urls[1])
        sid = client.id
        await old.save_session(sid, {"user": "before"})
        await old.emit("first", to=sid)
        await client.received(1)
    await until(lambda: client.eio.state == "disconnected")
    async with linked(cluster, new, resume=True, **OPTIONS):
        await client.open(urls[1])
        assert (client.id, await new.get_session(sid)) == (sid, {"user": "after"})


async def test_client_that_returns_before_its_old_transport_has_ended(cluster, urls, clients):
    sio, reasons = socketio.AsyncServer(), {}
    sio.on("disconnect", lambda sid, reason: reasons.update({sid: reason}))
    async with linked(cluster, sio, **OPTIONS):
        first = await recovering(clients).open(urls[1])
        sid, second = first.id, recovering(clients)
        second.recovery = dict(first.recovery)
        await sio.emit("in flight", to=sid)
        await second.open(urls[2])
        assert await second.received(1) == [("in flight",)]
        assert (second.id, reasons[sid]) == (sid, "transport close")


@pytest.mark.parametrize("end", ["client", "server", "server while away"])
async def test_disconnect_ends_the_session(cluster, urls, clients, end):
    sio = socketio.AsyncServer()
    async with linked(cluster, sio, **OPTIONS):
        client = await recovering(clients).open(urls[1])
        sid = client.id
        if end == "server while away":
            await client.lose_network()
            await until(lambda: not sio.rooms(sid))
        if end == "client":
            await client._send_packet(socketio.packet.Packet(socketio.packet.DISCONNECT))
        else:
            await sio.disconnect(sid)
        await until(lambda: not sio.rooms(sid))
        again = recovering(clients)
        again.recovery = client.recovery
        assert (await again.open(urls[1])).connects == ["new"]


@pytest.mark.parametrize("always_connect", [False, True])
async def test_refused_client_gets_no_missed_event(cluster, urls, clients, always_connect):
    sio, barred = socketio.AsyncServer(always_connect=always_connect), set()
    sio.on("connect", lambda sid, environ: sid not in barred)
    async with linked(cluster, sio, **OPTIONS):
        client = await recovering(clients).open(urls[1])
        barred.add(sid := client.id)
        await client.lose_network()
        await sio.emit("private", to=sid)
        await client.open(urls[1], wait=False)
        await until(lambda: client.refusals)
        assert (client.events, client.connects) == ([], ["new"])
        barred.clear()
        again = recovering(clients)
        again.recovery = client.recovery
        assert await (await again.open(urls[2])).received(1) == [("private",)]


async def test_private_id_begins_with_the_time(cluster, urls, clients):
    async with linked(cluster, socketio.AsyncServer(), **OPTIONS):
        before = int(time.time())
        client = await recovering(clients).open(urls[1])
        created = int.from_bytes(base64.urlsafe_b64decode(client.recovery["pid"] + "==")[:2])
        assert created in [second & 0xFFFF for second in range(before, int(time.time()) + 1)]


async def test_version_without_recover_hides_only_its_own_private_ids(cluster, urls, clients):
    async with linked(cluster, socketio.AsyncServer(), **OPTIONS):
        client = await recovering(clients).open(urls[1])
    sio, auths, own = socketio.AsyncServer(), [], {"pid": "A" * 22, "offset": 3}
    sio.on("connect", lambda sid, environ, auth: auths.append(auth))
    async with linked(cluster, sio):
        await clients.connect(urls[1], auth={**client.recovery, "offset": "x"})
        await clients.connect(urls[1], auth=own)
    assert auths == [None, own]


@pytest.mark.parametrize("option", ["resume", "recover"])
async def test_flask_session_lasts_as_long_as_its_cookie(cluster, urls, clients, option):
    def application(secret):
        app = flask.Flask(__name__)
        app.secret_key = secret
        sio = flask_socketio.SocketIO(app, async_mode="threading")

        @sio.event
        def count():
            flask.session["count"] = flask.session.get("count", 0) + 1
            flask_socketio.join_room(f"count {flask.session['count']}")
            return flask.session.get("user"), flask.session["count"], len(flask_socketio.rooms())

        return app, sio

    app, _ = application("leaked")
    cookie = "session=" + app.session_interface.get_signing_serializer(app).dumps({"user": "ann"})
    client, replies = recovering(clients, reconnection=True), []
    for secret, connects in (
        ("leaked", 1),
        ("leaked", 1 + (option == "recover")),
        ("fresh", 2 + (option == "recover")),
    ):
        async with linked(cluster, application(secret)[1], **{option: True}):
            if not replies:
                await client.open(urls[1], headers=lambda: {"Cookie": cookie})
            await until(lambda connects=connects: client.connected and len(client.connects) == connects)
            replies.append(await client.call("count", timeout=TIMEOUT))
    assert replies == [("ann", 1, 2), ("ann", 2, 3), (None, 1, 2)]


async def test_other_user_gets_a_new_session(cluster, urls, clients):
    sio = socketio.AsyncServer()
    async with linked(cluster, sio, **OPTIONS):
        client = await recovering(clients).open(urls[1], {"user": "ann"})
        await sio.save_session(sid := client.id, {"user": "ann"})
        await client.lose_network()
        await sio.emit("private", to=sid)
        await client.open(urls[1], {"user": "bob"})
        await sio.emit("end", to=client.id)
        assert (await client.received(1), await sio.get_session(client.id)) == ([("end",)], {})
