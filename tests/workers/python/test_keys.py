"""A key of `workers.route_by` is in one worker at a time."""

import asyncio

import pytest
import socketio
from harness import TIMEOUT, linked, running_cluster, until
from starling_worker import StarlingError
from starling_worker._link.keys import Keys
from starling_worker._link.link import Link
from starling_worker._wire.incoming import KeyFrame


@pytest.fixture(scope="module")
def routed(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("routed"), workers='route_by = "query:doc"') as cluster:
        yield cluster


@pytest.mark.parametrize("resume", [False, True])
async def test_document_is_saved_before_the_next_worker_loads_it(routed, clients, resume):
    log, handles = [], {}

    def application(version):
        sio, editors = socketio.AsyncServer(), set()
        sio.on("where", lambda sid: version)

        @sio.event
        def connect(sid, environ):
            if not editors:
                log.append(("load", version, handles[version].handover(sid)))
            editors.add(sid)

        @sio.event
        async def disconnect(sid):
            editors.remove(sid)
            if not editors:
                await asyncio.sleep(0.7)
                log.append(("save", version, handles[version].handover(sid)))

        return sio

    async with linked(routed, application("old"), resume=resume) as handles["old"]:
        editors = [await clients.connect(f"{node.url}?doc={resume}", reconnection=True) for node in routed.nodes]
        async with linked(routed, application("new"), resume=resume) as handles["new"]:
            await handles["old"].close(window=3 if resume else 0)
            await until(lambda: all(editor.connected for editor in editors))
            assert {await editor.call("where", timeout=TIMEOUT) for editor in editors} == {"new"}
            first, second = log[0][2], log[-1][2]
            assert log == [("load", "old", first), ("save", "old", first), ("load", "new", second)] and first < second


async def test_documents_in_use_stay_with_their_worker_when_another_is_added(routed, clients):
    def application(version):
        sio = socketio.AsyncServer()
        sio.on("where", lambda sid: version)
        return sio

    async def connect_all(node):
        return [await clients.connect(f"{node.url}?doc=kept-{doc}") for doc in range(10)]

    async with linked(routed, application("old")):
        editors = await connect_all(routed.nodes[0])
        async with linked(routed, application("new")):
            editors += await connect_all(routed.nodes[-1])
            assert {await editor.call("where", timeout=TIMEOUT) for editor in editors} == {"old"}


@pytest.mark.parametrize("resume", [False, True])
async def test_documents_stay_with_a_worker_that_loses_one_link(routed, clients, resume, monkeypatch):
    connects: list[str] = []
    links: list[Link] = []
    receive = Keys.receive

    def note_link(keys: Keys, link: Link, frame: KeyFrame) -> None:
        links.append(link)
        receive(keys, link, frame)

    def application(version: str) -> socketio.AsyncServer:
        sio = socketio.AsyncServer()
        sio.on("connect", lambda *_: connects.append(version))
        return sio

    monkeypatch.setattr(Keys, "receive", note_link)
    async with linked(routed, application("holder"), resume=resume):
        for node in routed.nodes[:2]:
            for doc in range(8):
                await clients.connect(f"{node.url}?doc=reset-{resume}-{doc}", reconnection=True)
        async with linked(routed, application("other"), resume=resume):
            connects.clear()
            links[0].fail(StarlingError("node_unreachable", "reset"))
            await until(lambda: len(connects) >= 8)
            assert set(connects) == {"holder"}
