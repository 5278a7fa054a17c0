"""Trials, the ends of moves, keys and evictions, as frames without I/O."""

import contextvars
import threading
import time
from functools import partial

import flask
import flask.testing
import pytest
import socketio
from harness import TIMEOUT
from starling_worker import Starling
from starling_worker._session.flask_session import CookieSession
from starling_worker._wire import state as _state
from starling_worker._wire.fields import (
    Packet,
    blob,
    document,
    frame,
    packet,
    text,
    texts,
    u8,
    u32,
    u64,
)
from test_frames import BROADCAST, HELLO, RELEASED, SAVE, SYNC, Rig, sent

pytestmark = pytest.mark.usefixtures("unconfirmed_joins")

ACCEPT, ADMIT, CLOSE, STOP, PARK, EVICTED, TRIED, CLAIMED, VACATED = 66, 69, 72, 85, 93, 94, 95, 96, 97
JOIN, BULK_JOIN, JOIN_HISTORY, RESUMED, SYNC_CONNECTION, TIMINGS = 70, 75, 79, 89, 106, 107
REQUEST = {"method": "GET", "url": "/", "headers": [], "address": "", "secure": False, "transport": "polling"}
KEY, MOVE = "0123456789abcdef", "server shutting down"


def closed(conn=1):
    return frame(8, u64(conn), text("transport close"))


def moved(*ended, pending=False):
    return frame(22, u64(1), u8(pending), texts(ended), text("ping timeout"))


def kinds(link):
    return [kind for kind, _ in sent(link, *range(256))]


def serving(**options):
    """A rig whose disconnect handler records its reason, session and rooms, and then empties both."""
    rig = Rig(ports=(1,), **options)
    rig.ends = []
    # The rig already serves, so `on` would refuse a connect handler.
    rig.on_connect = partial(socketio.Server.on, rig.sio, "connect")

    @rig.sio.event
    def disconnect(sid, reason):
        session = rig.sio.get_session(sid)
        rig.ends.append((reason, dict(session), set(rig.sio.rooms(sid))))
        session.clear()
        rig.sio.leave_room(sid, "lobby")

    rig.first.take_output()
    return rig


def release(rig, *crossing):
    rig.connect()
    rig.sio.save_session("id", {"user": "ann"})
    rig.sio.enter_room("id", "lobby")
    job = threading.Thread(target=rig.receive, args=[frame(20, u64(1), u32(0), u8(0))], daemon=True)
    job.start()
    syncs = []
    while job.is_alive() and not syncs:
        job.join(0.01)
        with rig.worker.lock:
            syncs = sent(rig.first, SYNC)
    rig.receive(*crossing, frame(13, u32(syncs[0][1].u32()), document({})))
    job.join(TIMEOUT)
    assert kinds(rig.first) == [RELEASED]


@pytest.mark.parametrize("verdict", ["accept", "refuse", "raise", "disconnect"])
def test_trial_runs_the_handlers_and_leaves_the_socket_where_it_is(verdict):
    rig, seen = serving(), []

    @rig.on_connect()
    def connect(sid, environ):
        seen.append((environ["starling.resumed"], environ["starling.trial"]))
        rig.sio.enter_room(sid, "new")
        rig.sio.emit("hello", to=sid)
        if verdict == "raise":
            raise RuntimeError("a deliberate failure")
        if verdict == "disconnect":
            rig.sio.disconnect(sid)
        return verdict != "refuse"

    state = blob(_state.encode({"socketio": {"user": "ann"}}))
    restore = frame(19, u64(1), text("/"), text("id"), u64(0), texts(["lobby"]), state, packet(Packet("0")))
    rig.receive(frame(3, u64(1), document({**REQUEST, "resumed": True, "trial": True})), restore, closed())
    frames = sent(rig.first, *range(256))
    reports = [TIMINGS] if verdict == "raise" else []
    assert [kind for kind, _ in frames if kind != 91] == [ACCEPT, BROADCAST, *reports, TRIED]
    reply = frames[-1][1]
    assert (reply.u64(), reply.text(), reply.u8(), seen) == (1, "/", verdict == "accept", [(True, True)])
    assert rig.ends == [(MOVE, {"user": "ann"}, {"id", "lobby", "new"})] * (verdict in ("accept", "disconnect"))
    assert not (rig.sio.manager.rooms or rig.sio.environ or rig.sio.eio.sockets)


@pytest.mark.parametrize(
    ("outcome", "reason"),
    [("admitted", None), ("ended", "ping timeout"), ("crossed", "ping timeout"), ("link", "transport close")],
)
def test_session_that_ends_between_workers_gets_one_real_disconnect(outcome, reason):
    rig = serving()
    release(rig, *[closed()] * (outcome == "crossed"))
    rig.receive(moved(pending=True))
    if outcome != "link":
        rig.receive(moved() if outcome == "admitted" else moved("/", "/unknown"))
    rig.run(rig.worker.link_ended(rig.first, "reset"))
    assert rig.ends == [(each, {"user": "ann"}, {"id", "lobby"}) for each in (MOVE, reason) if each]
    assert not (rig.sio.manager.rooms or rig.sio.environ or rig.sio.eio.sockets)


def test_close_waits_for_the_end_of_a_move_unless_no_worker_can_take_it():
    rig = serving()
    release(rig)
    rig.worker.stop(0)
    rig.worker.tick()
    assert kinds(rig.first) == [STOP]
    rig.receive(moved(pending=True))
    rig.worker.tick()
    assert kinds(rig.first) == [SYNC]


def test_close_waits_for_open_page_requests_and_then_for_their_output():
    rig = serving()
    rig.worker.stop(0)
    for result in ({"pages": 2}, {"pages": 1}, {}, {}):
        rig.worker.tick()
        assert rig.first.failure is None
        ((_, sync),) = sent(rig.first, SYNC)
        rig.receive(frame(13, u32(sync.u32()), document(result)))
    rig.worker.tick()
    assert rig.first.failure.code == "closed"


def test_closing_worker_links_to_a_restarted_node():
    rig = Rig()
    rig.connect()
    rig.worker.stop(5)
    (hello, stop) = sent(rig.link(2), HELLO, STOP, 90)
    assert hello[1].document()["standby"] and stop[0] == STOP


def test_key_is_held_until_the_last_handler_has_finished():
    rig, finish, threads = serving(), threading.Event(), []
    rig.sio.on("save", lambda sid: threads.append(threading.current_thread()) or finish.wait(TIMEOUT))
    claims = [frame(23, u64(conn), text(KEY), text("")) for conn in (1, 2)]
    rig.receive(claims[0], frame(25, text(KEY), u64(7)), frame(25, text(KEY), u64(9)), claims[1])
    assert [(each.u64(), each.text(), each.u8()) for _, each in sent(rig.first, CLAIMED)] == [(1, KEY, 0), (2, KEY, 1)]
    rig.connect()
    assert (Starling(rig.worker).handover("id"), Starling(rig.worker).handover("other")) == (7, None)
    rig.receive(frame(24, u32(5), text(KEY)), frame(5, u64(1), packet(Packet('2["save"]'))), closed(), closed(2))
    assert rig.ends and sent(rig.first, VACATED) == []
    finish.set()
    threads[0].join(TIMEOUT)
    assert [(each.u32(), each.u64()) for _, each in sent(rig.first, VACATED)] == [(5, 9)]


def test_eviction_without_the_old_node_parks_a_state_that_has_no_private_id(monkeypatch):
    monkeypatch.setattr("starling_worker._events.dispatch._EVICTION_SECONDS", 0)
    rig = serving(recover=True)
    rig.connect()
    (_, admit), (_, save) = sent(rig.first, ADMIT, SAVE)
    admit.u64(), admit.text(), admit.u8(), admit.items(admit.text)
    pid = rig.sio.packet_class(encoded_packet=admit.packet().text).data["pid"].encode()
    rig.receive(frame(21, u32(5), text("/"), text("id"), u64(1)))
    assert kinds(rig.first) == []
    rig.run(rig.worker.tick())
    frames = sent(rig.first, PARK, EVICTED, CLOSE)
    assert [kind for kind, _ in frames] == [PARK, EVICTED, CLOSE] and rig.ends[0][0] == "transport close"
    assert len(pid) == 22 and pid not in save._body + frames[0][1]._body


def test_each_connection_has_its_own_context():
    rig, user, seen = serving(), contextvars.ContextVar("user", default=None), []
    rig.sio.async_handlers = False
    rig.on_connect(lambda sid, environ: seen.append(user.get()) or user.set(sid))
    rig.sio.on("who", lambda sid: seen.append(user.get()))
    rig.connect()
    rig.connect(2, "other")
    for conn in (1, 2):
        rig.receive(frame(5, u64(conn), packet(Packet('2["who"]'))))
    assert seen == [None, None, "id", "other"]


@pytest.mark.parametrize("is_set_again", [False, True])
def test_client_reconnects_if_a_move_loses_an_entry_of_its_environ(caplog, is_set_again):
    old, new = serving(), serving()
    old.connect()
    old.sio.get_environ("id").update({"user": "ann", "werkzeug.request": None})
    old.worker.tick()
    saved = sent(old.first, SAVE)[-1][1]
    _, _, state = saved.u64(), saved.text(), saved.blob()
    new.on_connect(lambda sid, environ: environ.update({"user": "ann"} if is_set_again else {}))
    restore = frame(19, u64(1), text("/"), text("id"), u64(0), texts([]), blob(state), packet(Packet("0")))
    new.receive(frame(3, u64(1), document({**REQUEST, "resumed": True})), restore)
    assert [kind for kind, _ in sent(new.first, CLOSE, RESUMED)] == [RESUMED if is_set_again else CLOSE]
    assert caplog.text.count("environ[") == caplog.text.count("environ['user'] does not move") == (not is_set_again)


@pytest.mark.parametrize("async_handlers", [True, False])
def test_session_is_saved_when_a_handler_that_has_joined_a_room_ends(async_handlers):
    rig, saves = serving(), []
    rig.sio.async_handlers = async_handlers

    @rig.sio.event
    def enter(sid, room):
        rig.sio.enter_room(sid, room)
        rig.sio.save_session(sid, {"room": room})

    rig.connect()
    rig.first.take_output()
    rig.receive(frame(5, u64(1), packet(Packet('2["enter","lobby"]'))))
    deadline = time.monotonic() + TIMEOUT
    while not saves and time.monotonic() < deadline:
        time.sleep(0.01)
        with rig.worker.lock:
            saves = [fields for _, fields in sent(rig.first, SAVE)]
    assert [(each.u64(), each.text(), _state.decode(each.blob())["socketio"]) for each in saves] == [
        (1, "/", {"room": "lobby"})
    ]


def test_server_side_session_keeps_the_changes_of_both_sides():
    app, store = flask.Flask(__name__), {"user": "ann", "role": "admin", "cart": 1, "_permanent": True}

    class Interface(flask.sessions.SessionInterface):
        def open_session(self, app, request):
            return flask.sessions.SecureCookieSession(store)

    app.session_interface = Interface()
    environ = {**flask.testing.EnvironBuilder(app).get_environ(), "flask.app": app}
    earlier, saved = CookieSession(environ).digests, {**store, "cart": 2, "draft": "x"}
    store = {"user": "ann", "cart": 1, "theme": "dark"}
    merged = CookieSession(environ).merge(saved, earlier)
    assert merged == {"user": "ann", "cart": 2, "draft": "x", "theme": "dark", "_permanent": True}
    store = {"_permanent": True}
    assert CookieSession(environ).is_void(earlier)


def test_user_from_a_remember_me_cookie_is_not_restored():
    app = flask.Flask(__name__)
    environ = flask.testing.EnvironBuilder(app, headers={"Cookie": "remember_token=7|digest"}).get_environ()
    assert CookieSession({**environ, "flask.app": app}).merge({"_user_id": "7", "draft": "x"}, {}) == {"draft": "x"}


def test_join_that_could_cross_the_close_applies_to_the_session():
    rig = serving(recover=True)
    rig.connect()
    rig.sio.enter_room("id", "first")
    rig.receive(frame(31, u64(1), text("The node shuts down.")))
    rig.sio.enter_room("id", "second")
    rig.receive(closed())
    (join, bulk, park) = sent(rig.first, JOIN, BULK_JOIN, PARK)
    assert (join[0], bulk[0]) == (JOIN, BULK_JOIN)
    assert (park[1].text(), park[1].text(), park[1].u64(), park[1].u64(), park[1].u32()) == ("/", "id", 0, 0, 1)


def test_join_applies_to_the_session_until_the_node_has_admitted_a_recovered_socket():
    rig, connect = serving(recover=True), packet(Packet('0{"pid":"AAAAAAAAAAAAAAAAAAAAAA"}'))
    restore = frame(19, u64(1), text("/"), text("id"), u64(4), texts([]), blob(_state.encode({})), connect)
    rig.receive(frame(3, u64(1), document(REQUEST)), restore)
    rig.sio.enter_room("id", "first")
    frames = sent(rig.first, ADMIT, SYNC, JOIN, BULK_JOIN)
    assert [kind for kind, _ in frames] == [ADMIT, SYNC, BULK_JOIN]
    rig.receive(frame(13, u32(frames[1][1].u32()), document({})))
    rig.sio.enter_room("id", "second")
    assert kinds(rig.first) == [JOIN, SYNC_CONNECTION]


@pytest.mark.parametrize(("crossing", "expected"), [((), [JOIN_HISTORY]), ((closed(),), [])])
def test_join_with_history_of_a_restored_room_waits_until_the_node_has_the_socket(crossing, expected):
    rig, connect = serving(recover=True), packet(Packet('0{"pid":"AAAAAAAAAAAAAAAAAAAAAA"}'))
    restore = frame(19, u64(1), text("/"), text("id"), u64(4), texts(["chat"]), blob(_state.encode({})), connect)
    rig.receive(frame(3, u64(1), document(REQUEST)), restore)
    joined = rig.worker.sockets.join_with_history("id", "/", "chat", {"last": 10}, False)
    syncs = sent(rig.first, SYNC, JOIN_HISTORY)
    assert {kind for kind, _ in syncs} == {SYNC}
    rig.receive(*crossing, *(frame(13, u32(sync.u32()), document({})) for _, sync in syncs))
    assert [kind for kind, _ in sent(rig.first, JOIN_HISTORY)] == expected
    assert joined.done() == bool(crossing)
