"""The codec, the link's state and discovery, without I/O. Expected bytes are written by hand from the protocol."""

import contextlib
import random

import pytest
from starling_worker._base.errors import ProtocolError
from starling_worker._base.options import Address, Options
from starling_worker._link.discovery import Discovery
from starling_worker._link.link import Link
from starling_worker._link.upgrade import Refused
from starling_worker._wire import incoming, outgoing
from starling_worker._wire.convert import room_from_name, room_name
from starling_worker._wire.fields import Packet, Splitter, Target
from starling_worker._wire.history import query
from test_core import upgraded

SEED = Address("127.0.0.1", 1)
UPGRADED = upgraded(1)
DATA = bytes.fromhex("00000018 05 0000000000000007 00000002 3531 00000001 00000001 ff")


def new_link(address=SEED, node=None):
    link = Link(address, Options((SEED,), None, "test", False, 1000, {}), {})
    link.node = node
    return link


def upgraded_link():
    link = new_link()
    assert list(link.receive(UPGRADED)) == []
    link.take_output()
    return link


def test_encoding():
    assert outgoing.write(7, Packet("51", (b"\xff",))) == bytes.fromhex(
        "00000019 44 0000000000000007 00 00000002 3531 00000001 00000001 ff"
    )
    assert outgoing.publish(1, 2, Target("/", ["é"], ["x"]), 4, Packet("2")) == bytes.fromhex(
        "00000033 4e 00000001 0000000000000002 00000001 2f 00000002 c3a9 00000001 00000001 78"
        "04 0000000000000000 00000001 32 00000000"
    )
    assert b'2["\\ud800"]' in outgoing.write(1, Packet('2["\ud800"]'))


def test_input_can_be_split_anywhere():
    stream = UPGRADED + DATA + bytes.fromhex("00000001 11") + DATA
    for at in range(len(stream)):
        link = new_link()
        frames = [*link.receive(stream[:at]), *link.receive(stream[at:])]
        assert frames == [incoming.Data(7, None, Packet("51", (b"\xff",)), 24)] * 2


@pytest.mark.parametrize(
    ("frame", "message"),
    [
        ("00000000", "invalid length"),
        ("10000001", "invalid length"),
        ("00000001 63", "unknown kind"),
        ("00000002 06 00", "truncated"),
        ("0000000a 06 0000000000000001 00", "trailing"),
        ("00000006 12 00000001 ff", "UTF-8"),
        ("00000006 01 00000001 31", "JSON object"),
    ],
)
def test_malformed_frames(frame, message):
    with pytest.raises(ProtocolError, match=message):
        list(upgraded_link().receive(bytes.fromhex(frame)))


def test_random_input_raises_only_protocol_errors():
    choose, decoded = random.Random(1), 0
    for _ in range(5000):
        body = bytes([choose.randrange(20), *choose.choices([0, 0, 0, 0, 1, 255], k=choose.randrange(24))])
        with contextlib.suppress(ProtocolError):
            decoded += incoming.decode(body) is not None
    assert decoded > 0


def test_output_waits_for_the_upgrade_and_starts_with_hello():
    link = new_link()
    link.send(outgoing.PING)
    assert link.take_output() == b""
    list(link.receive(UPGRADED))
    assert [body[0] for body in Splitter().feed(link.take_output())] == [65, 86]


def test_refusal_carries_the_nodes_error():
    link, body = new_link(), b'{"code":"starting","message":"not yet"}'
    assert list(link.receive(b"HTTP/1.1 503 Unavailable\r\nContent-Length: %d\r\n\r\n" % len(body))) == []
    with pytest.raises(Refused, match="HTTP 503: not yet") as caught:
        list(link.receive(body))
    assert (caught.value.code, caught.value.permanent) == ("starting", False)


def test_one_large_frame_passes_but_a_backlog_ends_the_link():
    link = upgraded_link()
    link.send(bytes(5000))
    assert link.failure is None
    link.send(b"x")
    assert link.failure.code == "overflow" and link.take_output() == b""


def test_credit_is_returned_in_batches():
    link = upgraded_link()
    link.consume((1 << 20) - 1)
    assert link.take_output() == b""
    link.consume(2)
    assert link.take_output() == bytes.fromhex("00000005 54 00100001")


def test_silent_link_sends_pings_and_then_ends():
    link = upgraded_link()
    for _ in range(40):
        link.tick()
    assert link.failure is None and link.take_output() == outgoing.PING * 5
    link.tick()
    assert link.failure.code == "timeout"


def test_discovery_dials_each_node_once_and_backs_off():
    discovery, seed = Discovery([SEED]), new_link(node="a")
    first, second = Address("127.0.0.1", 2), Address("::1", 3)
    assert discovery.due([], 0) == [SEED]
    discovery.update(seed, {"nodes": [{"node": "a", "admin": str(first)}, {"node": "b", "admin": str(second)}]})
    assert discovery.due([seed], 0) == [second]
    for delay in (0.2, 0.4, 0.8, 1.6, 2, 2):
        discovery.link_ended(new_link(second), 0)
        assert discovery.due([seed], delay * 0.49) == [] and discovery.due([seed], delay) == [second]
    discovery.link_ended(seed, 0)
    assert set(discovery.due([], 10)) == {SEED, first, second}


def test_room_names():
    rooms = ["5", 5, -1.5, ("a", 1), "python:x y", "python:[]", "python:None"]
    assert [room_from_name(room_name(room)) for room in rooms] == rooms
    assert len(set(map(room_name, rooms))) == len(rooms)


@pytest.mark.parametrize(
    "arguments",
    [
        (None, None, None),
        (-1, None, None),
        (2**32, None, None),
        (None, 1, "\ud800"),
        ("5", None, None),
        (1, 1, "e"),
        (None, 1, None),
    ],
)
def test_invalid_history_queries(arguments):
    with pytest.raises(ValueError):
        query(*arguments)
