"""Links that the process's own node carries, on the worker's core without I/O and with a virtual clock."""

import time
from dataclasses import replace
from types import SimpleNamespace

import pytest
import socketio
from starling_worker._handshake.application import Application
from starling_worker._link.discovery import Discovery
from starling_worker._wire.fields import (
    Packet,
    Reader,
    Splitter,
    Target,
    blob,
    document,
    frame,
    packet,
    text,
    u8,
    u32,
    u64,
)
from starling_worker._worker import Worker
from test_core import OPTIONS, PUBLISH, SETTINGS, SYNC, upgraded

HELLO, BROADCAST, BROADCAST_ACK, PING, POSITION, RESENT = 65, 73, 74, 86, 91, 105
DIAL, TO_ONE, TO_ALL, HANG_UP = 114, 115, 116, 117
HANDSHAKE = {"method": "GET", "url": "/socket.io/?EIO=4", "headers": [], "address": "127.0.0.1", "secure": False}
OPENING = frame(3, u64(1), document({**HANDSHAKE, "transport": "websocket", "protocol": 4}))


def listing(nodes):
    return frame(2, document({"nodes": [{"node": each, "admin": f"127.0.0.1:{each}"} for each in nodes]}))


class Cluster:
    """The driver of one worker, and mock nodes. Node N has port N, and node 1 is the worker's own."""

    def __init__(self, monkeypatch, size):
        self.now = time.monotonic()
        monkeypatch.setattr("starling_worker._link.dialing.time", SimpleNamespace(monotonic=lambda: self.now))
        self.server = socketio.Server(async_mode="threading")
        self.worker = Worker(Application.inspect(self.server), replace(OPTIONS, max_buffer=4 << 20), None)
        self.received = {node: [] for node in range(1, size + 1)}
        self.no_udp, self.no_tcp = set(), set()
        self.sockets, self.connecting, self.dialed, self.carried = {}, [], {}, {}
        self.written = b""
        self.on_connect = lambda node: None

    def run(self, ticks=0):
        self.exchange()
        for _ in range(ticks):
            self.now += 0.25
            for link in self.sockets.values():
                self.worker.receive(link, frame(17))
            self.worker.tick()
            self.exchange()
        return self

    def exchange(self):
        for _ in range(12):
            self.connecting += self.worker.new_links()
            for link in [link for link in self.connecting if link.failure or link.address.port not in self.no_tcp]:
                self.connect(link)
            for node, link in [*self.sockets.items()]:
                if link.failure:
                    self.worker.link_ended(self.sockets.pop(node), "closed")
                    continue
                output = bytes(link.take_output())
                self.written += output
                self.read(node, output)

    def connect(self, link):
        node = link.address.port
        self.connecting.remove(link)
        self.sockets[node] = link
        if not link.failure:
            self.on_connect(node)
            self.worker.receive(link, upgraded(node))

    def read(self, node, frames):
        bodies = [*Splitter().feed(frames)]
        assert b"".join(map(blob, bodies)) == frames
        for body in bodies:
            kind, fields = body[0], Reader(body[1:])
            if kind >= DIAL:
                self.carry(kind, fields)
                continue
            self.received[node].append(body)
            if kind == HELLO:
                welcome = {"node": node, "name": "mock", "settings": {**SETTINGS, "carries": node == 1}}
                self.send(node, frame(1, document(welcome)) + listing(self.received))
            elif kind == SYNC:
                self.send(node, frame(13, u32(fields.u32()), document({})))
            elif kind == BROADCAST_ACK:
                request = u32(fields.u32())
                self.send(node, frame(13, request, document({"count": 1})))
                self.send(node, frame(14, request, packet(Packet(f"3[{node}]"))))

    def carry(self, kind, fields):
        if kind == TO_ALL:
            with_home, frames = fields.u8() == 2, fields.blob()
            for node in (self.carried.keys() - self.no_udp) | ({1} if with_home else set()):
                self.read(node, frames)
            return
        number = fields.u32()
        if kind == DIAL:
            self.dialed[number] = fields.u32()
            refusal = frame(44, u32(number), u8(1), text("no mesh link"))
            self.send(1, refusal if self.dialed[number] in self.no_udp else frame(41, u32(number), u32(7)))
        elif kind == HANG_UP:
            self.carried = {node: other for node, other in self.carried.items() if other != number}
        elif (node := self.dialed[number]) not in self.no_udp:
            self.carried[node], _flags = number, fields.u8()
            self.read(node, fields.blob())

    def send(self, node, frames):
        if node in self.carried:
            node, frames = 1, frame(42, u32(self.carried[node]), blob(frames))
        for job in self.worker.receive(self.sockets[node], frames):
            for call in job.calls:
                call()

    def set_silent(self, node, silent):
        self.send(1, frame(43, u32(self.carried[node]), u8(silent)))

    def kinds(self, node, *wanted):
        return [body[0] for body in self.received[node] if body[0] in wanted]

    def transports(self):
        return sorted(self.sockets), sorted(self.carried)


@pytest.fixture
def mock(monkeypatch):
    return Cluster(monkeypatch, 3)


def test_a_process_has_one_socket_and_writes_a_broadcast_once(monkeypatch):
    mock = Cluster(monkeypatch, 12).run()
    assert mock.worker.started.done()
    mock.server.emit("plain", to="room")
    mock.server.emit("stored", to="chat")
    mock.server.emit("asked", to="room", callback=lambda *_: None)
    mock.run(ticks=50)
    assert mock.transports() == ([1], [*range(2, 13)])
    # A stored event has a submission and a marker.
    assert [mock.written.count(word) for word in (b"plain", b"stored", b"asked")] == [1, 2, 1]
    expected = [HELLO, POSITION, BROADCAST, POSITION, PUBLISH, POSITION, BROADCAST_ACK]
    assert all(mock.kinds(node, *expected) == expected for node in mock.received)
    assert [node for node in mock.received if mock.kinds(node, PING)] == [1]


def test_a_local_broadcast_goes_only_to_the_one_node_with_clients(mock):
    def receivers():
        before = {node: len(mock.kinds(node, BROADCAST)) for node in mock.received}
        mock.server.emit("local", ignore_queue=True)
        return [node for node in mock.run().received if len(mock.kinds(node, BROADCAST)) > before[node]]

    mock.run().worker.receive(mock.sockets[1], OPENING)
    assert receivers() == [1]
    assert mock.kinds(1, POSITION) == []
    # Frame 50 reports another sender's bulk operation. The next broadcast must go to every node, because it carries the
    # ordering information for that operation.
    mock.send(1, frame(50, u32(1), u64(7), u64(1)))
    assert [receivers(), receivers()] == [[1, 2, 3], [1]]
    mock.worker.receive(mock.sockets[1], frame(42, u32(mock.carried[2]), blob(OPENING)))
    assert receivers() == [1, 2, 3]


def test_input_causes_no_search_for_nodes(mock, monkeypatch):
    mock.run(ticks=1)
    monkeypatch.setattr(Discovery, "due", lambda *_: pytest.fail("the search visits every node"))
    mock.send(1, frame(17))
    assert mock.worker.new_links() == []


def test_a_node_that_quic_does_not_reach_gets_a_tcp_link_until_quic_works_again(mock, caplog):
    mock.no_udp.add(3)
    mock.run().server.emit("event")
    assert mock.run(ticks=20).transports() == ([1, 3], [2])
    mock.no_udp.clear()
    assert mock.run(ticks=20).transports() == ([1], [2, 3])
    mock.server.emit("event")
    assert mock.run().kinds(3, HELLO, BROADCAST) == [HELLO, BROADCAST] * 2
    assert caplog.text == ""


def test_a_tcp_link_with_clients_stays_open_when_quic_works_again(mock):
    mock.no_udp.add(3)
    mock.run().no_udp.clear()
    mock.worker.receive(mock.sockets[3], OPENING)
    assert mock.run(ticks=20).transports() == ([1, 3], [2])


def test_a_tcp_link_does_not_switch_back_to_quic_while_an_ack_is_pending(mock):
    mock.no_udp.add(3)
    mock.run().no_udp.clear()
    requests = mock.worker._links.requests
    requests.expect_ack(1 << 20, lambda _: None, time.monotonic())
    assert mock.run(ticks=20).transports() == ([1, 3], [2])
    requests.forget_ack(1 << 20)
    assert mock.run(ticks=2).transports() == ([1], [2, 3])


def test_a_tcp_link_does_not_switch_back_to_quic_until_its_node_has_confirmed_the_events_that_cannot_be_resent(mock):
    mock.no_udp.add(3)
    mock.run().no_udp.clear()
    mock.run(ticks=4)  # The next tick would dial.
    mock.server.emit("event", "x" * 3_000_000)
    assert mock.run(ticks=20).transports() == ([1], [2, 3])
    assert mock.kinds(3, HELLO, BROADCAST) == [HELLO, BROADCAST, HELLO]
    assert [Reader(body[1:]).document()["backlog"]["lost"] for body in mock.received[3] if body[0] == HELLO] == [0, 0]


def test_each_switch_back_to_quic_that_soon_fails_doubles_the_delay_before_the_next(mock):
    seconds = []
    for _ in range(4):
        mock.run().set_silent(3, True)
        mock.run(ticks=3)
        seconds.append(next(tick for tick in range(100) if 3 not in mock.run(ticks=1).sockets) // 4)
    assert seconds == [1, 2, 4, 8]


def test_a_node_that_joins_the_mesh_while_its_socket_connects_is_carried(mock):
    mock.no_udp.add(3)
    mock.on_connect = mock.no_udp.discard
    assert (mock.run().transports(), mock.kinds(3, HELLO)) == (([1], [2, 3]), [HELLO])


def test_without_tcp_both_reasons_are_logged_and_the_link_returns_with_the_mesh(mock, caplog):
    mock.no_udp, mock.no_tcp = {3}, {3}
    mock.worker.link_ended(mock.run().connecting.pop(), "timed out")
    mock.run(ticks=3).no_udp.clear()
    assert "timed out; over QUIC: no mesh link" in caplog.text
    assert (mock.run(ticks=2).transports(), mock.connecting) == (([1], [2, 3]), [])


@pytest.mark.parametrize("fault", ["stall", "break"])
def test_a_cut_of_udp_moves_the_link_to_tcp_with_its_broadcasts_and_acks(mock, fault):
    mock.run().no_udp.add(3)
    acks = []
    mock.server.emit("event")
    mock.worker._links.broadcast_with_ack(Target("/"), Packet('2["asked"]'), acks.append, from_all=True)
    mock.run()
    for node in (1, 2):
        mock.send(node, listing([1, 2]))
    if fault == "stall":
        mock.set_silent(3, True)
    else:
        mock.send(1, frame(44, u32(mock.carried[3]), u8(1), text("lost")))
    assert mock.run(ticks=4).transports() == ([1, 3], [2])
    assert mock.kinds(3, HELLO, RESENT, BROADCAST) == [HELLO, HELLO, RESENT, BROADCAST, RESENT]
    assert sorted(ack.text for ack in acks) == ["3[1]", "3[2]", "3[3]"]


def test_a_node_that_was_only_paused_keeps_its_link(mock):
    mock.run().set_silent(3, True)
    assert mock.run(ticks=2).transports() == ([1, 3], [2, 3])
    mock.set_silent(3, False)
    assert (mock.run(ticks=8).transports(), mock.kinds(3, HELLO)) == (([1], [2, 3]), [HELLO])


def test_after_the_home_link_all_links_are_carried_again_and_their_backlogs_fit(monkeypatch):
    mock = Cluster(monkeypatch, 6).run()
    mock.worker.link_ended(mock.sockets.pop(1), "reset")
    mock.carried.clear()
    for _ in range(15):
        mock.server.emit("event", "x" * 100_000)
    assert mock.run(ticks=4).transports() == ([1], [2, 3, 4, 5, 6])
    assert all(mock.kinds(node, HELLO, BROADCAST) == [HELLO] * 2 + [BROADCAST] * 15 for node in mock.received)


def test_a_malformed_frame_ends_only_its_link(mock):
    mock.run().send(2, frame(255))
    mock.run(ticks=2)
    assert [len(mock.kinds(node, HELLO)) for node in mock.received] == [1, 2, 1]


def test_a_stop_ends_the_links_and_the_attempts(mock):
    mock.no_udp, mock.no_tcp = {3}, {3}
    mock.run().worker.stop(0)
    assert mock.run(ticks=4).worker.stopped.done()
    assert (mock.sockets, mock.connecting) == ({}, [])
