"""The frames that the core sends to nodes of each revision, without I/O."""

import threading
import time

import pytest
import socketio
from harness import TIMEOUT, until
from starling_worker import Starling, StarlingError, _threaded
from starling_worker._base.options import Address, Options
from starling_worker._handshake.application import Application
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
from starling_worker._worker import Worker

HELLO, WRITE, BROADCAST, BULK_LEAVE, PUBLISH, READ, SYNC = 65, 68, 73, 76, 78, 80, 82
SAVE, RELEASED, READY, POSITION = 87, 88, 90, 91
SETTINGS = {"history": ["chat"], "ping_interval_ms": 25_000, "ping_timeout_ms": 20_000, "max_payload": 1_000_000}


def sent(link, *kinds):
    return [(body[0], Reader(body[1:])) for body in Splitter().feed(link.take_output()) if body[0] in kinds]


class Rig:
    """A started worker that is linked to node 1. Node n is listed with the nth of `ports`."""

    def __init__(self, revision, ports=(1, 2), recover=False):
        self.revision, self.sio = revision, socketio.Server(async_mode="threading")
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
        headers = f"Starling-Node: {node}\r\nStarling-Revision: {self.revision}\r\n" if self.revision > 1 else ""
        welcome = frame(1, document({"node": node, "name": "gw", "settings": SETTINGS}))
        cluster = frame(2, document({"nodes": self.nodes, "workers": ["PEER0001"]}))
        self.worker.receive(link, f"HTTP/1.1 101 OK\r\n{headers}\r\n".encode() + welcome + cluster)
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


@pytest.mark.parametrize("revision", [1, 2])
def test_positions_precede_frames_only_in_revision_2(revision):
    rig = Rig(revision)
    (dialing,) = rig.dial()
    rig.sio.emit("event")
    rig.sio.close_room("room")
    rig.sio.emit("event", to="chat")
    for link in (rig.first, rig.link(2, dialing)):
        frames = sent(link, *range(HELLO + 1, 256))
        expected = (
            [BROADCAST, BULK_LEAVE, PUBLISH] if revision == 1 else [READY, 1, BROADCAST, 2, BULK_LEAVE, 3, PUBLISH]
        )
        assert [fields.u64() if kind == POSITION else kind for kind, fields in frames] == expected
        _request, number = frames[-1][1].u32(), frames[-1][1].u64()
        assert number == 3


def test_new_features_on_revision_1(caplog):
    rig = Rig(1)
    rig.link(2)
    rig.connect()
    rig.worker.tick()
    assert sent(rig.first, SAVE) == [] and caplog.text.count("resume has no effect") == 1
    with pytest.raises(StarlingError, match="positions needs revision 2"):
        Starling(rig.worker).join("id", "chat", last=1, positions=True)
    with pytest.raises(StarlingError, match="before needs revision 2"):
        Starling(rig.worker).history("chat", before=1, epoch="e")


def test_link_is_partial_once_another_node_has_replied():
    rig = Rig(2)
    rig.worker.link_ended(rig.link(2), "reset")
    rig.sio.emit("missed")
    assert rig.dial() == []
    ((_, sync),) = sent(rig.first, SYNC)
    rig.receive(frame(13, u32(sync.u32()), document({})))
    hello = sent(rig.link(2), HELLO)[0][1].document()
    assert (hello["partial"], hello["position"], hello["peers"]) == (True, 1, ["PEER0001"])


def test_no_link_is_partial_after_all_were_lost():
    rig = Rig(2)
    rig.worker.link_ended(rig.link(2), "reset")
    assert rig.dial() == []
    rig.worker.link_ended(rig.first, "reset")
    first, second = rig.dial()
    rig.worker.link_ended(second, "refused")
    for link in (rig.link(1, first), rig.link(2)):
        assert sent(link, HELLO)[0][1].document()["partial"] is False


def test_address_of_two_nodes_is_not_dialed(caplog):
    assert [link.address.port for link in Rig(1, ports=(7, 7, 8)).dial()] == [8]
    assert "127.0.0.1:7. Set server.admin_listen" in caplog.text


@pytest.mark.parametrize("revision", [1, 2])
def test_address_that_leads_to_another_node(revision, caplog):
    rig = Rig(revision)
    misled = rig.link(1)
    assert len(sent(misled, HELLO)) == (revision == 1)
    rig.worker.link_ended(misled, "reset")
    rig.receive(*(frame(13, u32(sync.u32()), document({})) for _, sync in sent(rig.first, SYNC)))
    assert len(rig.dial()) == (revision == 2)
    assert "127.0.0.1:2 leads to node 1. Set server.admin_listen" in caplog.text


@pytest.mark.parametrize(("revision", "ticks"), [(1, 13), (2, 7)])
def test_requests_move_away_from_a_silent_node(revision, ticks):
    rig = Rig(revision)
    second = rig.link(2)
    rig.worker.read_history("/", "chat", {"last": 1})
    rig.sio.emit("event", to="chat")
    second.take_output()
    for _ in range(ticks):
        assert sent(second, READ, PUBLISH) == []
        rig.worker.receive(second, frame(17))
        rig.worker.tick()
    assert [kind for kind, _ in sent(second, READ, PUBLISH)] == [READ, PUBLISH] and rig.first.ready


@pytest.mark.parametrize("loss", ["session", "callback"])
def test_optional_release_that_would_lose_something_is_declined(loss):
    rig = Rig(2)
    rig.connect()
    if loss == "session":
        rig.sio.save_session("id", object())
    else:
        rig.sio.emit("question", to="id", callback=print)
    rig.receive(frame(20, u64(1), u32(0), u8(1)))
    ((_, reply),) = sent(rig.first, RELEASED)
    assert (reply.u64(), reply.u8(), rig.sio.manager.is_connected("id", "/")) == (1, 1, True)


async def test_release_waits_until_every_node_has_the_output():
    rig = Rig(2)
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
    rig = Rig(2)
    rig.connect()
    session = rig.sio.get_session("id")
    for change, saves in (({}, 1), ({"n": 1}, 1), ({"n": 1}, 0)):
        session.update(change)
        rig.worker.tick()
        assert len(sent(rig.first, SAVE)) == saves
