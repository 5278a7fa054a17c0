"""Users, queries and status events as frames without I/O, for orders that real nodes cannot be made to produce."""

import contextlib
from functools import partial

import pytest
import socketio
from starling_worker import Starling, StarlingError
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
from starling_worker._wire.presence import Query
from test_frames import SYNC, Rig, sent
from test_moves import ACCEPT, REQUEST, kinds

pytestmark = pytest.mark.usefixtures("unconfirmed_joins")

IDENTIFY, DECLINE, COUNT, HANDLED, PROFILE = 99, 101, 102, 104, 111
PING, COUNTED = frame(17), {"sockets": 1, "users": 1, "complete": True}


def serving(**options):
    rig = Rig(**options)
    rig.second, rig.starling = rig.link(2), Starling(rig.worker)
    # The rig already serves, so `on` would refuse a connect handler.
    rig.on_connect = partial(socketio.Server.on, rig.sio, "connect")
    rig.first.take_output(), rig.second.take_output()
    return rig


def reply(rig, link, request, result):
    rig.worker.receive(link, frame(13, u32(request), document(result)))


def requests(link, kind):
    return [fields.u32() for _, fields in sent(link, kind)]


def count(rig, room="lobby"):
    return rig.worker.query(Query("/", room), room)


def tick(rig, times, *alive):
    for _ in range(times):
        rig.worker.tick()
        for link in alive:
            rig.worker.receive(link, PING)


def status(event, online, user="ann"):
    return frame(28, u64(event), text(user), u8(online))


@pytest.mark.parametrize(
    ("user", "info", "error", "message"),
    [
        (7, None, TypeError, r"pass str\(id\)"),
        ("", None, ValueError, "1 to 256 bytes"),
        ("é" * 129, None, ValueError, "1 to 256 bytes"),
        *((user, None, ValueError, "control characters") for user in ("a\n", "\x85", "\ud800")),
        ("ann", "é" * 512, ValueError, "at most 1024 bytes"),
        ("ann", {1}, TypeError, "JSON"),
        *(("ann", info, ValueError, "JSON") for info in (float("nan"), "\ud800")),
    ],
    ids=lambda value: ascii(value)[:20],
)
def test_invalid_identity_is_refused_before_it_reaches_a_node(user, info, error, message):
    rig = serving()
    rig.connect()
    with pytest.raises(error, match=message):
        rig.starling.identify("id", user, info)
    assert IDENTIFY not in kinds(rig.first)


def test_other_invalid_arguments():
    rig = serving()
    rig.connect()
    with pytest.raises(StarlingError, match="pass namespace='/'"):
        rig.starling.identify("id", "ann", namespace="/other")
    for options in ({"limit": 0}, {"limit": 1001}, {"limit": True}, {"after": 1}, {"room": []}, {"namespace": "a"}):
        with pytest.raises((TypeError, ValueError), match=next(iter(options))):
            rig.starling.presence(**options)
    with pytest.raises(ValueError, match="'online' and 'offline'"):
        rig.starling.on("connect", print)

    async def handler(event):
        pass

    with pytest.raises(TypeError, match="AsyncServer"):
        rig.starling.on("online", handler)


@pytest.mark.parametrize(
    ("handler", "expected"),
    [
        ("plain", [DECLINE]),
        ("swallows and accepts", [DECLINE]),
        ("swallows and refuses", [DECLINE]),
        ("counts first", [SYNC, DECLINE]),
    ],
)
def test_other_users_session_is_never_admitted(handler, expected, caplog):
    rig, seen = serving(recover=True), []

    @rig.on_connect()
    def connect(sid, environ):
        if handler == "counts first":
            rig.first.changes += 1
            rig.sio.enter_room(sid, "lobby")
            count(rig)
        session = rig.sio.get_session(sid)
        seen.append(dict(session))
        with contextlib.suppress(BaseException if "swallows" in handler else Exception):
            try:
                rig.starling.identify(sid, "bob")
            finally:
                seen.append(session | rig.sio.get_session(sid))
        return "refuses" not in handler

    state = blob(_state.encode({"identity": ["ann", ""], "socketio": {"role": "admin"}}))
    pid = packet(Packet('0{"pid":"AAAAAAAAAAAAAAAAAAAAAA"}'))
    rig.receive(
        frame(3, u64(1), document(REQUEST)), frame(19, u64(1), text("/"), text("id"), u64(4), texts([]), state, pid)
    )
    assert [kind for kind in kinds(rig.first) if kind != 91] == [ACCEPT, *expected]
    assert seen == [{"role": "admin"}, {}]
    assert not rig.sio.manager.rooms and "exception" not in caplog.text


def test_query_waits_only_for_links_with_unconfirmed_changes():
    rig = serving()
    rig.connect()
    result = count(rig)
    (sync,) = requests(rig.first, SYNC)
    assert kinds(rig.second) == []
    reply(rig, rig.first, sync, {})
    reply(rig, rig.first, *requests(rig.first, COUNT), COUNTED)
    assert result.result(0) == COUNTED
    rig.sio.emit("event", to="id")
    count(rig)
    assert [kind for kind in kinds(rig.first) if kind in (SYNC, COUNT)] == [COUNT]


def test_equal_calls_share_only_a_request_that_is_sent_after_them():
    rig = serving()
    first, *later = (count(rig) for _ in range(100))
    reply(rig, rig.first, *requests(rig.first, COUNT), COUNTED)
    assert first.done() and not any(each.done() for each in later)
    reply(rig, rig.first, *requests(rig.first, COUNT), COUNTED)
    assert all(each.done() for each in later) and kinds(rig.second) == []


@pytest.mark.parametrize("has_changes", [False, True])
def test_node_that_has_just_fallen_silent_leaves_time_for_another(has_changes):
    rig = serving()
    if has_changes:
        rig.connect()
    result = count(rig)
    tick(rig, 3, rig.second)
    ((_, fields),) = sent(rig.second, COUNT)
    request = fields.u32()
    assert fields.document()["timeout_ms"] == 750
    reply(rig, rig.second, request, COUNTED)
    assert result.result(0)["complete"] is not has_changes


def test_query_goes_to_another_node_when_its_link_ends():
    rig = serving()
    rig.connect()
    result = count(rig)
    rig.worker.link_ended(rig.first, "reset")
    reply(rig, rig.second, *requests(rig.second, COUNT), COUNTED)
    assert result.result(0) == COUNTED


def test_all_queries_fail_within_two_seconds_if_no_node_replies():
    rig = serving()
    results = [count(rig, str(room)) for room in range(200)]
    tick(rig, 7, rig.first, rig.second)
    assert {each.exception(0).code for each in results} == {"timeout"}
    for room in range(200):
        count(rig, str(room))
    assert [len(requests(link, COUNT)) for link in (rig.first, rig.second)] == [48, 48]


def test_only_the_newest_waiting_event_of_a_user_runs():
    rig, events = serving(), []

    @rig.starling.on("online")
    def online(event):
        events.append(event.user)
        if len(events) == 1:
            rig.receive(status(2, False), status(3, True), status(4, True, "bob"), status(5, False, "cyd"))
            events.append("end")

    tick(rig, 1)
    ((_, profile),) = sent(rig.first, PROFILE)
    assert profile.document().items() >= {"presence": True, "handlers": False}.items()
    rig.receive(status(1, True))
    reports = [(fields.u32(), fields.u64(), fields.text(), fields.u8())[1:] for _, fields in sent(rig.first, HANDLED)]
    assert events == ["ann", "bob", "end", "ann"]
    assert reports == [(2, "ann", 1), (4, "bob", 1), (5, "cyd", 1), (1, "ann", 1), (3, "ann", 1)]


def test_report_is_repeated_on_all_links_until_accepted_and_delays_the_close(monkeypatch):
    monkeypatch.setattr("starling_worker._events.statuses._REPEAT_SECONDS", 0)
    rig = serving()
    rig.receive(status(1, True))
    tick(rig, 1)
    reply(rig, rig.first, *requests(rig.first, HANDLED), {"accepted": False})
    rig.worker.stop(0)
    tick(rig, 1)
    ((first_kind, _),), ((_, second),) = sent(rig.first, HANDLED, SYNC), sent(rig.second, HANDLED, SYNC)
    assert first_kind == HANDLED
    reply(rig, rig.second, second.u32(), {"accepted": True})
    tick(rig, 1)
    assert kinds(rig.first) == [SYNC]
