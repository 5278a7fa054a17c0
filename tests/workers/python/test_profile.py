"""Servers that must not get the application's clients."""

import asyncio
import sys
import types

import pytest
import socketio
from aiohttp import web
from harness import WORKER_KEY, linked, running_cluster, until
from starling_worker import StarlingError, use_starling


def application(async_mode="asgi"):
    sio = socketio.AsyncServer(async_mode=async_mode)
    sio.on("who", lambda _sid: "application")
    return sio


async def test_job_gets_no_clients_and_a_closed_client_is_explained(cluster, clients, caplog):
    node, job = cluster.nodes[0], socketio.AsyncServer()
    workers = [await use_starling(sio, url=node.admin, key=WORKER_KEY) for sio in (job, application())]
    try:
        members = [await clients.connect(node.url) for _ in range(4)]
        assert [await member.call("who") for member in members] == ["application"] * 4
        await job.emit("invoice")
        assert await members[0].received(1) == [("invoice",)]
        await members[0].emit("upload", "x" * 2_000_000)
        await until(lambda: "Emitter" in caplog.text and "socketio.max_payload" in caplog.text)
    finally:
        for worker in workers:
            await worker.close(window=0)


async def test_server_on_another_path_is_refused(cluster):
    customers, staff = socketio.ASGIApp(application()), socketio.ASGIApp(application(), socketio_path="staff")
    options = {"url": cluster.nodes[0].admin, "key": WORKER_KEY}
    await (await use_starling(customers.engineio_server, **options)).close(window=0)
    with pytest.raises(StarlingError, match='the path "/staff"'):
        await use_starling(staff.engineio_server, **options)
    site, attached = web.Application(), application("aiohttp")
    attached.attach(site, socketio_path="staff")
    with pytest.raises(StarlingError, match='the path "/staff"'):
        await use_starling(attached, **options)
    with pytest.raises(StarlingError, match='the path "/admin/socket.io"'):
        await use_starling(application(), path="/admin/socket.io", **options)
    # As in FastAPI's `app.mount("/socket.io", prefixed)`.
    prefixed = socketio.ASGIApp(application(), socketio_path="")
    await (await use_starling(prefixed.engineio_server, **options)).close(window=0)


@pytest.fixture
def new_cluster(tmp_path):
    with running_cluster(tmp_path) as cluster:
        yield cluster


async def test_a_path_that_the_nodes_do_not_serve_is_reported(new_cluster, caplog):
    sio = application()
    async with linked(new_cluster, sio):
        mounted = socketio.ASGIApp(sio, socketio_path="ws")
        await until(lambda: f"path is {mounted.engineio_path.strip('/')!r} here and 'socket.io'" in caplog.text)


async def test_a_server_without_a_web_framework_needs_no_path(new_cluster, caplog):
    sio = application()
    async with linked(new_cluster, sio):
        sio.async_mode = "sanic"
        await asyncio.sleep(2.5)
    assert "Pass path to use_starling" not in caplog.text


async def test_a_path_that_cannot_be_detected_is_reported(new_cluster, caplog, monkeypatch):
    monkeypatch.setitem(sys.modules, "tornado", types.ModuleType("tornado"))
    sio = application()
    async with linked(new_cluster, sio):
        sio.async_mode = "tornado"
        await until(lambda: "Pass path to use_starling" in caplog.text)
