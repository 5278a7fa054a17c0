"""Tests, without I/O, the frames that the Python worker sends to nodes."""

import threading
import time
from dataclasses import replace
from types import SimpleNamespace

import pytest
import socketio
from harness import TIMEOUT, until
from starling_worker import _threaded
from starling_worker._base.options import Address, Options
from starling_worker._handshake.application import Application
from starling_worker._handshake.profile import Profiler
from starling_worker._handshake.site import Role
from starling_worker._link.carrier import Carrier
from starling_worker._wire.fields import (
    Packet,
    Reader,
    Splitter,
    document,
    frame,
    packet,
    text,
    u8,
    u32,
    u64,
)
from starling_worker._wire.incoming import Dialed
from starling_worker._worker import Worker
from test_core import OPTIONS, SETTINGS, upgraded

HELLO, WRITE, BROADCAST, BULK_LEAVE, PUBLISH, READ, SYNC = 65, 68, 73, 76, 78, 80, 82
SAVE, RELEASED, READY, POSITION = 87, 88, 90, 91


def sent(link, *kinds):
    return [(body[0], Reader(body[1:])) for body in Splitter().feed(link.take_output()) if body[0] in kinds]


class Rig:
    """A started worker that is linked to node 1. Node n is listed with the nth of `ports`."""

    def __init__(self, ports=(1, 2), recover=False):
        self.sio = socketio.Server(async_mode="threading")
        self.nodes = [{"node": n, "admin": f"127.0.0.1:{port}"} for n, port in enumerate(ports, 1)]
        options = Options((Address("127.0.0.1", 1),), None, "test", False, 1 << 20, {}, resume=True, recover=recover)
        self.worker = Worker(Application.inspect(self.sio), options, None)
        self.worker.started.set_result(None)
        self.worker.serve()
        self.first = self.link(1)

    def dial(self):
        """The links that the worker opens once every backoff has passed."""
        later = time.monotonic() + 60
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(time, "monotonic", lambda: later)
            return sorted(self.worker.new_links(), key=lambda link: link.address)

    def link(self, node, link=None):
        (link,) = [link] if link else self.dial()
        welcome = frame(1, document({"node": node, "name": "gw", "settings": SETTINGS}))
        cluster = frame(2, document({"nodes": self.nodes, "workers": ["PEER0001"]}))
        self.worker.receive(link, upgraded(node) + welcome + cluster)
        return link

    def receive(self, *frames):
        self.run(self.worker.receive(self.first, b"".join(frames)))

    def run(self, jobs):
        for job in jobs:
            _threaded._run_job(self.worker, job)

    def connect(self, conn=1, sid="id"):
        request = {"method": "GET", "url": "/", "headers": [], "address": "", "secure": False, "transport": "polling"}
        self.receive(
            frame(3, u64(conn), document(request)), frame(4, u64(conn), text("/"), text(sid), packet(Packet("0")))
        )


def test_hello_has_every_key_that_a_node_of_0_8_0_reads():
    hello = sent(Rig(recover=True).first, HELLO)[0][1].document()
    features = ("probes", "interest", "tolerant", "removals", "seen", "pongs", "resume", "recover")
    constants = {"partial": False, **dict.fromkeys(features, True)}
    assert {key: hello[key] for key in constants} == constants
    assert hello["backlog"] == {"after": 0, "lost": 0}
    others = "id name machine standby window number recovery_ms position visible peers profile"
    assert hello.keys() >= set(others.split())


def test_supervised_profile_states_that_it_replays_handshakes():
    """`replays` means that the worker passes handshakes through the application's HTTP server.

    Without that key, a node checks the origins itself, in the application's place.
    """
    site = SimpleNamespace(role=Role.SERVING, path="socket.io", replays=True, has_peer=False, http_port=None)
    application = Application.inspect(socketio.Server(async_mode="threading"))
    assert Profiler(application, replace(OPTIONS, supervised=True), site, lambda: False).profile()["replays"] is True


@pytest.mark.parametrize("headers", [b"", b"Starling-Node: 1\r\nStarling-Revision: 6\r\n"])
def test_start_fails_on_a_node_before_0_7_0(headers):
    worker = Worker(Application.inspect(socketio.Server(async_mode="threading")), OPTIONS, None)
    (link,) = worker.new_links()
    worker.receive(link, b"HTTP/1.1 101 OK\r\n%b\r\n" % headers)
    assert link.take_output() == b""
    worker.link_ended(link, "closed")
    assert "upgrade all nodes to 0.8.0" in str(worker.started.exception(0))


def test_start_fails_on_a_node_of_0_7_0():
    worker = Worker(Application.inspect(socketio.Server(async_mode="threading")), OPTIONS, None)
    (link,) = worker.new_links()
    settings = {key: value for key, value in SETTINGS.items() if key != "values"}
    worker.receive(link, upgraded(1) + frame(1, document({"node": 1, "name": "gw", "settings": settings})))
    worker.link_ended(link, "closed")
    assert "upgrade all nodes to 0.8.0" in str(worker.started.exception(0))


def test_carried_link_to_a_node_before_0_7_0_ends():
    link = Carrier(Rig().first, OPTIONS).dial(2, Address("127.0.0.1", 2))
    link.note(Dialed(1, 6))
    assert link.accepted is None and "upgrade all nodes to 0.8.0" in str(link.failure)


def test_each_operation_is_preceded_by_its_sequence_number_on_every_link():
    rig = Rig()
    (dialing,) = rig.dial()
    rig.sio.emit("event")
    rig.sio.close_room("room")
    rig.sio.emit("event", to="chat")
    for link in (rig.first, rig.link(2, dialing)):
        frames = sent(link, READY, POSITION, BROADCAST, BULK_LEAVE, PUBLISH)
        expected = [READY, 1, BROADCAST, 2, BULK_LEAVE, 3, PUBLISH]
        assert [fields.u64() if kind == POSITION else kind for kind, fields in frames] == expected
        _request, number = frames[-1][1].u32(), frames[-1][1].u64()
        assert number == 3


def test_new_link_resends_what_its_node_has_missed():
    rig = Rig()
    rig.worker.link_ended(rig.link(2), "reset")
    rig.sio.emit("missed")
    (_, fields), (kind, _) = sent(rig.link(2), HELLO, BROADCAST)
    hello = fields.document()
    assert (hello["position"], hello["peers"], kind) == (1, ["PEER0001"], BROADCAST)


def test_address_of_two_nodes_is_not_dialed(caplog):
    assert [link.address.port for link in Rig(ports=(7, 7, 8)).dial()] == [8]
    assert "127.0.0.1:7. Set server.admin_listen" in caplog.text


def test_address_that_leads_to_the_wrong_node_gets_no_hello_and_is_reported(caplog):
    rig = Rig()
    misled = rig.link(1)
    assert sent(misled, HELLO) == []
    rig.worker.link_ended(misled, "reset")
    assert len(rig.dial()) == 1
    assert "127.0.0.1:2 leads to node 1. Set server.admin_listen" in caplog.text


def test_requests_move_away_from_a_silent_node():
    rig = Rig()
    second = rig.link(2)
    rig.worker.read_history("/", "chat", {"last": 1})
    rig.sio.emit("event", to="chat")
    second.take_output()
    for _ in range(7):
        assert sent(second, READ, PUBLISH) == []
        rig.worker.receive(second, frame(17))
        rig.worker.tick()
    assert [kind for kind, _ in sent(second, READ, PUBLISH)] == [READ, PUBLISH] and rig.first.ready


@pytest.mark.parametrize("loss", ["session", "callback"])
def test_optional_release_that_would_lose_something_is_declined(loss):
    rig = Rig()
    rig.connect()
    if loss == "session":
        rig.sio.save_session("id", object())
    else:
        rig.sio.emit("question", to="id", callback=print)
    rig.receive(frame(20, u64(1), u32(0), u8(1)))
    ((_, reply),) = sent(rig.first, RELEASED)
    assert (reply.u64(), reply.u8(), rig.sio.manager.is_connected("id", "/")) == (1, 1, True)


async def test_release_waits_until_every_node_has_the_output():
    rig = Rig()
    second = rig.link(2)
    rig.connect()
    rig.sio.on("disconnect", lambda sid, reason: rig.sio.emit("left", to="chat"))
    releasing = threading.Thread(target=rig.receive, args=[frame(20, u64(1), u32(0), u8(0))], daemon=True)
    releasing.start()

    def take(link, *kinds):
        with rig.worker.lock:
            return sent(link, *kinds)

    for link, expected in ((rig.first, PUBLISH), (rig.first, SYNC), (second, SYNC)):
        ((kind, fields),) = await until(lambda link=link, expected=expected: take(link, expected, SYNC, RELEASED))
        assert kind == expected
        if link is second:
            rig.sio.disconnect("id")
            assert [kind for kind, _ in take(rig.first, WRITE, RELEASED)] == [WRITE]
        rig.worker.receive(link, frame(13, u32(fields.u32()), document({})))
    releasing.join(TIMEOUT)
    assert len(sent(rig.first, RELEASED)) == 1


def test_change_through_a_kept_session_is_saved_once():
    rig = Rig()
    rig.connect()
    session = rig.sio.get_session("id")
    for change, saves in (({}, 1), ({"n": 1}, 1), ({"n": 1}, 0)):
        session.update(change)
        rig.worker.tick()
        assert len(sent(rig.first, SAVE)) == saves
