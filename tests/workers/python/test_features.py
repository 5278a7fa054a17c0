"""The features of python-socketio on three nodes and two workers, `a` and `b`, for each kind of server."""

import asyncio
import random
import secrets

import aiohttp
import pytest
import socketio
from harness import TIMEOUT, Worker, free_ports, op, running, until


@pytest.fixture(scope="module", params=["asyncio", "threading", "gevent"], autouse=True)
def workers(request, cluster):
    a, b = (Worker(request.param, name, node.admin) for name, node in zip("ab", cluster.nodes, strict=False))
    with running(a, b):
        yield
    assert (a.process.returncode, b.process.returncode) == (0, 0)


@pytest.fixture(scope="module")
def stock_url():
    (port,) = free_ports(1)
    with running(Worker("asyncio", "stock", port)):
        yield f"http://127.0.0.1:{port}"


@pytest.fixture
def chat():
    return f"chat:{secrets.token_hex(4)}"


async def test_acks_and_binary(urls, clients):
    client = await clients.connect(urls[0])
    values = ("text \u2603", b"\x00\xff", {"nested": [b"", 1.5, None]})
    assert await client.call("echo", values) == values
    assert await client.do(op("call", event="ask", args=list(values), to=client.id)) == [list(values)]


async def test_environ_and_transport(urls, clients):
    headers = {"Cookie": "a=1", "X-Token": "real", "X_Token": "forged"}
    polling = await clients.connect(f"{urls[1]}?team=red", transports=["polling"], headers=headers)
    environ = (await polling.describe())["environ"]
    assert (environ["HTTP_COOKIE"], environ["HTTP_X_TOKEN"], environ["REMOTE_ADDR"]) == ("a=1", "real", "127.0.0.1")
    assert environ["PATH_INFO"] == "/socket.io/" and "team=red" in environ["QUERY_STRING"]
    assert await polling.do(op("transport", sid=polling.id)) == ["polling"]
    upgraded = await clients.connect(urls[1], transports=["polling", "websocket"])
    assert await upgraded.do(op("transport", sid=upgraded.id)) == ["websocket"]


async def test_allowed_origins_of_the_application_apply(urls):
    async with aiohttp.ClientSession() as http:
        for origin, status in [("http://allowed.test", 200), ("http://other.test", 400)]:
            async with http.get(f"{urls[0]}/socket.io/?EIO=4&transport=polling", headers={"Origin": origin}) as reply:
                assert reply.status == status
                if status == 200:
                    sid = (await reply.text()).split('"sid":"')[1].split('"')[0]
                    (await http.post(f"{urls[0]}/socket.io/?EIO=4&transport=polling&sid={sid}", data="1")).close()


@pytest.mark.parametrize(
    ("auth", "refusal"),
    [
        ({"accept": False}, {"message": "Connection rejected by server"}),
        ({"refuse": ["no entry", {"code": 7}]}, {"message": "no entry", "data": {"code": 7}}),
    ],
)
async def test_connect_refusal(urls, clients, auth, refusal):
    client = await clients.attempt(urls[0], auth=auth)
    assert await until(lambda: client.refusals) == [refusal]


async def test_namespaces_have_their_own_sockets_and_sessions(urls, clients):
    client = await clients.connect(urls[2], namespaces=["/", "/other"])
    other = client.get_sid("/other")
    results = await client.do(
        op("save_session", sid=client.id, session={"user": "ada"}),
        op("emit", event="there", namespace="/other"),
        op("emit", event="here"),
        op("disconnect", sid=other, namespace="/other"),
        op("get_session", sid=client.id),
    )
    assert results[-1] == {"user": "ada"} and other != client.id
    assert (client.events, client.other_events) == ([("here",)], [("there",)])
    await until(lambda: list(client.namespaces) == ["/"])

    stranger, refusals = clients.create(), []
    stranger.on("connect_error", refusals.append, "/unknown")
    await stranger.connect(urls[2], transports=["websocket"], namespaces=["/unknown"], wait=False)
    assert await until(lambda: refusals) == ["Unable to connect"]


async def test_connect_handler_joins_and_emits(urls, clients):
    operations = [
        op("enter_room", sid="self", room="lobby"),
        op("enter_room", sid="self", room="hall"),
        op("emit", event="direct", to="self"),
        op("emit", event="room", to="lobby"),
        op("leave_room", sid="self", room="hall"),
    ]
    client = await clients.connect(urls[0], auth={"do": operations})
    await client.do(op("emit", event="missed", to="hall"), op("emit", event="later", to="lobby"))
    assert client.events == [("direct",), ("room",), ("later",)]


async def test_rooms_across_workers(urls, clients):
    a, b = await clients.connect(urls[0], "a"), await clients.connect(urls[1], "b")
    await a.do(
        op("enter_room", sid=a.id, room=5),
        op("enter_room", sid=b.id, room=5),
        op("enter_room", sid=b.id, room="red"),
        op("emit", event="number", data=b"\x01", to=5),
        op("emit", event="string", to="5"),
        op("emit", event="once", to=[5, "red"], skip_sid=a.id),
        op("emit", event="local", to=5, ignore_queue=True),
        op("leave_room", sid=b.id, room="red"),
        op("emit", event="left", to="red"),
        op("emit", event="end", to=b.id),
    )
    assert await b.received(3) == [("number", b"\x01"), ("once",), ("end",)]
    assert a.events == [("number", b"\x01"), ("local",)]
    assert await b.do(op("rooms", sid=b.id)) == [[b.id, 5]]

    await a.do(op("close_room", room=5), op("emit", event="closed", to=5), op("emit", event="end"))
    assert (await b.received(4))[3:] == a.events[2:] == [("end",)]
    assert await a.do(op("rooms", sid=a.id)) + await b.do(op("rooms", sid=b.id)) == [[a.id], [b.id]]


async def test_callbacks_across_workers(urls, clients):
    a, b = await clients.connect(urls[0], "a"), await clients.connect(urls[2], "b")
    assert await a.do(op("call", event="ask", args=[1, b"two"], to=b.id)) == [[1, b"two"]]
    await a.do(op("emit", event="ask", data="remote", to=b.id, report_to=a.id))
    assert await a.received(1) == [("callback", "remote")]
    await a.do(op("emit", event="ask", data="local", to=a.id, report_to=b.id))
    assert (await b.received(3))[2] == ("callback", "local")


async def test_disconnect_reasons_and_cleanup(urls, clients):
    observer = await clients.connect(urls[0], "a")
    await observer.do(op("enter_room", sid=observer.id, room="observers"))
    leaving = [await clients.connect(urls[1], worker) for worker in "abab"]
    local, remote, voluntary, closed = sids = [client.id for client in leaving]
    await observer.do(
        op("enter_room", sid=local, room="red"), op("disconnect", sid=local), op("disconnect", sid=remote)
    )
    # The stock client's `disconnect` can close the transport before it has sent this packet.
    await leaving[2].eio.send("1")
    await leaving[3].emit("close_transport")

    await until(lambda: {event[1] for event in observer.events} >= set(sids))
    reasons = sorted(event[1:] for event in observer.events if event[1] in sids)
    by_server = [(sid, "server disconnect") for sid in (local, remote, closed)]
    assert reasons == sorted([*by_server, (voluntary, "client disconnect")])
    assert (await observer.describe())["disconnects"][local][1] == sorted([local, "red"])
    await until(lambda: not any(client.connected for client in (*leaving[:2], leaving[3])))

    await clients.close()
    last = await clients.connect(urls[0])

    async def alone():
        return (await last.describe())["table_sizes"] == [1, 1, 1]

    await until(alone)


async def test_connection_survives_a_failing_handler(urls, clients):
    client = await clients.connect(urls[0])
    await client.emit("fail")
    assert await client.call("echo", 1) == 1


async def test_input_beyond_the_credit_window(urls, clients):
    client, chunk = await clients.connect(urls[0]), bytes(500_000)
    for _ in range(10):
        assert await client.call("echo", chunk, timeout=TIMEOUT) == chunk


async def test_history_has_no_gap_and_no_repeat(urls, clients, chat):
    writer, reader = await clients.connect(urls[0], "a"), await clients.connect(urls[1], "b")
    emits = [op("emit", event="n", data=n, binary=True, to=chat) for n in range(60)]
    await writer.do(*emits[:20])
    _, (joined,) = await asyncio.gather(
        writer.do(*emits[20:]), reader.do(op("join", sid=reader.id, room=chat, last=99))
    )
    await writer.do(op("emit", event="end", to=chat))
    assert await reader.received(61) == [*[("n", n, b"x") for n in range(60)], ("end",)]
    assert chat in (await reader.do(op("rooms", sid=reader.id)))[0]

    # Rooms that share a slot share its offsets, so the offsets of one room can have gaps.
    place = {"room": chat, "epoch": joined["epoch"]}
    rest, last = await reader.do(
        op("history", since=joined["offset"], limit=1, **place), op("history", room=chat, last=4)
    )
    assert rest["events"][0]["args"] == ([joined["count"], b"x"] if joined["count"] < 60 else [])
    (page,) = await reader.do(op("history", since=last["events"][0]["offset"], limit=2, **place))
    assert page["events"] == last["events"][1:3] and page["events"][0]["args"] == [58, b"x"]
    assert page["more"] and not page["gap"]

    operations = [op("join", sid="self", room=chat, last=2), op("emit", event="welcome", to="self")]
    late = await clients.connect(urls[2], auth={"do": operations})
    assert await late.received(3) == [("n", 59, b"x"), ("end",), ("welcome",)]


async def test_history_positions_and_older_pages(urls, clients, chat):
    client = await clients.connect(urls[0])
    (joined,) = await client.do(op("join", sid=client.id, room=chat, last=0, positions=True))
    await client.do(*(op("emit", event="n", data=n, to=chat) for n in range(1, 6)))
    events, place = await client.received(10), {"room": chat, "epoch": joined["epoch"]}
    assert events[1::2] == [("n", n) for n in range(1, 6)]
    (whole,) = await client.do(op("history", room=chat, last=5))
    offsets = [event["offset"] for event in whole["events"]]
    assert events[::2] == [("room:position", {**place, "offset": offset}) for offset in offsets]
    pages = await client.do(*(op("history", before=offsets[at], limit=2, **place) for at in (3, 1)))
    assert [([each["offset"] for each in page["events"]], page["more"]) for page in pages] == [
        (offsets[1:3], True),
        (offsets[:1], False),
    ]


async def test_history_events_are_removed_and_replaced(urls, clients, chat):
    client = await clients.connect(urls[0])
    *_, page = await client.do(
        *(op("emit", event="n", data=n, to=chat) for n in range(3)), op("history", room=chat, last=3)
    )
    first, second, _ = ({"room": chat, "epoch": page["epoch"], "offset": each["offset"]} for each in page["events"])
    edits = op("replace", event="new", data=b"x", **first), op("remove", **second), op("replace", event="n", **second)
    assert await client.do(*edits) == [True, True, False]
    await client.do(op("join", sid=client.id, room=chat, last=2))
    assert await client.received(2) == [("new", b"x"), ("n", 2)]


async def test_stored_reports_whether_the_owner_acknowledged(urls, clients, chat):
    client = await clients.connect(urls[0])
    results = [await client.call("store", case, timeout=TIMEOUT) for case in [(chat, 2**21), ("red", 1), (chat, 1)]]
    assert results == ["publish_failed", "publish_failed", "stored"]


async def test_history_errors(urls, clients, chat):
    client = await clients.connect(urls[0])
    results = await client.do(op("join", sid=client.id, room="red", last=1), op("join", sid="gone", room=chat, last=1))
    assert results == ["no_history", "not_connected"]

    auth = {"do": [op("join", sid="self", room=chat, last=1)], "accept": False}
    refused = await clients.attempt(urls[0], auth=auth)
    assert await until(lambda: refused.disconnects) == [socketio.AsyncClient.reason.SERVER_DISCONNECT]


def random_operations(seed, sids, rooms):
    choose = random.Random(seed)
    for n in range(300):
        sid, room, data = choose.choice(sids), choose.choice(rooms), {"data": n, "binary": choose.random() < 0.3}
        operations = {
            "enter": op("enter_room", sid=sid, room=room),
            "leave": op("leave_room", sid=sid, room=room),
            "close": op("close_room", room=room),
            "direct": op("emit", event="direct", to=sid, **data),
            "room": op("emit", event="room", to=room, skip_sid=choose.choice([None, sid]), **data),
            "rooms": op("emit", event="rooms", to=choose.sample(rooms, 2), skip_sid=choose.sample(sids, 2), **data),
            "all": op("emit", event="all", **data),
            "call": op("call", event="call", data=n, to=sid),
        }
        yield choose.choices(list(operations.values()), [8, 3, 1, 3, 8, 2, 1, 1])[0]
    yield op("emit", event="end")


@pytest.mark.parametrize("seed", [1, 2])
async def test_random_operations_match_a_stock_server(urls, stock_url, clients, chat, seed):
    async def transcript(group):
        sids = [client.id for client in group]
        results = await group[0].do(*random_operations(seed, sids, ["red", "blue", 7, f"{chat}:1", f"{chat}:2"]))
        await until(lambda: all(("end",) in client.events for client in group))
        rooms = [(await client.do(op("rooms", sid=client.id)))[0] for client in group]
        return results, [client.events for client in group], [set(each) - set(sids) for each in rooms]

    ours = await transcript([await clients.connect(url, worker) for url in urls for worker in "ab"])
    stock = await transcript([await clients.connect(stock_url) for _ in range(6)])
    assert ours[:2] == stock[:2]
    assert ours[2] == stock[2]
