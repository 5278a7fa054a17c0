"""The worker's core without I/O, for orders of events that real nodes cannot be made to produce."""

from functools import partial

import pytest
import socketio
from starling_worker._base.errors import StarlingError
from starling_worker._base.options import Address, Options
from starling_worker._handshake.application import Application
from starling_worker._link.link import Link
from starling_worker._link.links import Links
from starling_worker._wire.fields import (
    Packet,
    Reader,
    Splitter,
    Target,
    document,
    frame,
    u32,
)
from starling_worker._wire.incoming import Reply
from starling_worker._wire.outgoing import read
from starling_worker._worker import Worker

OPTIONS = Options((Address("127.0.0.1", 1),), None, "test", False, 1 << 20, {})
READ_CHAT = partial(read, namespace="/", room="chat", query={"last": 1})
PUBLISH, READ, SYNC = 78, 80, 82
SETTINGS = {
    "history": ["chat"],
    "replay": {"events": [], "rooms": [], "retain": []},
    "ping_interval_ms": 25_000,
    "ping_timeout_ms": 20_000,
    "max_payload": 1_000_000,
    "ping_ms": 250,
    "carries": False,
    "values": True,
}


def upgraded(node):
    return b"HTTP/1.1 101 Switching Protocols\r\nStarling-Revision: 7\r\nStarling-Node: %d\r\n\r\n" % node


def sent(link, kind):
    """Takes the link's output, and returns a reader of the fields for each frame of one kind."""
    return [Reader(body[1:]) for body in Splitter().feed(link.take_output()) if body[0] == kind]


def submissions(link):
    """The request id of each event that was submitted on the link, by the event's number. A marker has the id 0."""
    pairs = [(fields.u32(), fields.u64()) for fields in sent(link, PUBLISH)]
    return {number: request for request, number in pairs if request}


def two_links():
    """Only the second link is ready."""
    links = Links(OPTIONS)
    links.rules.add(0, SETTINGS)
    first, second = (links.add(Link(Address("127.0.0.1", port), OPTIONS)) for port in (1, 2))
    for link in (first, second):
        list(link.receive(upgraded(link.address.port)))
    second.node = 2
    return links, first, second


def publish(links):
    links.broadcast(Target("/", ["chat"]), Packet('2["event"]'))


def test_history_events_stay_on_one_link_when_an_older_one_becomes_ready():
    links, first, second = two_links()
    publish(links)
    first.node = 1
    publish(links)
    assert (list(submissions(first)), list(submissions(second))) == ([], [1, 2])


def test_history_event_does_not_overtake_those_of_a_failed_link():
    links, first, second = two_links()
    publish(links)
    first.node = 1
    second.fail(StarlingError("timeout", "silent"))
    publish(links)
    links.remove(second)
    publish(links)
    assert list(submissions(first)) == [1, 2, 3]


def test_read_waits_for_earlier_events_but_not_for_later_ones():
    links, _, link = two_links()
    publish(links)
    links.call_history(READ_CHAT)
    assert sent(link, READ) == []
    publish(links)
    links.requests.on_reply(link, Reply(1, {}))
    assert len(sent(link, READ)) == 1


def test_pending_history_read_fails_when_the_last_link_is_gone_and_will_not_be_replaced():
    links, _, link = two_links()
    publish(links)
    reply = links.call_history(READ_CHAT)
    links.remove(link)
    assert not reply.done()
    links.stop_keeping()
    assert reply.exception(0).code == "unreachable"


def test_start_waits_until_the_node_assigns_clients():
    """Before its reply to SYNC a node can still refuse a client with 503."""
    worker = Worker(Application.inspect(socketio.Server(async_mode="threading")), OPTIONS, 30)
    (link,) = worker.new_links()
    welcome = frame(1, document({"node": 1, "name": "gw", "settings": SETTINGS}))
    worker.receive(link, upgraded(1) + welcome + frame(2, document({"nodes": []})))
    worker.new_links()
    assert not worker.started.done()
    (sync,) = sent(link, SYNC)
    worker.receive(link, frame(13, u32(sync.u32()), document({})))
    worker.new_links()
    assert worker.started.done() and not worker.serving.done()


@pytest.mark.parametrize(("nodes", "ms"), [(1, 0), (2, 1), (4, 3), (23, 20)])
def test_a_broadcast_without_known_members_waits_1_ms_for_each_other_node(nodes, ms):
    links = Links(OPTIONS)
    for node in range(nodes):
        link = links.add(Link(Address("127.0.0.1", node + 1), OPTIONS))
        list(link.receive(upgraded(node)))
        link.node = node
        link.interest.update([], [])
        link.take_output()
    links.broadcast(Target("/", ["job"]), Packet('2["result"]'))
    assert {(link.urgent, link.hold) for link in links} == {(ms == 0, ms / 1000)}
