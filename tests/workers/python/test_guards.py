"""Handshakes pass through the application's HTTP server and middleware, behind separate nodes."""

import asyncio
import contextlib
import contextvars
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import socketio
from aiohttp import web
from harness import (
    TIMEOUT,
    WORKER_KEY,
    Clients,
    Cluster,
    free_ports,
    linked,
    running_cluster,
    until,
)
from starling_worker._http.mounts import route_to
from visitors import (
    GUNICORN,
    UVICORN,
    VISITOR,
    check_guard,
    handshake,
    site,
    ticket,
    visit,
)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Any:
    """A cluster remembers the path of its application, so these tests have their own."""
    with running_cluster(tmp_path_factory.mktemp("guards")) as cluster:
        yield cluster


@pytest.fixture
def start(cluster: Cluster, tmp_path: Path) -> Any:
    yield partial(site, folder=tmp_path, STARLING_URL=cluster.nodes[0].admin, STARLING_KEY=WORKER_KEY)
    asyncio.run(until(lambda: not cluster.nodes[0].worker_names()))


async def first_status(url: str) -> int:
    async def decided() -> int | None:
        return status if (status := (await handshake(url, "websocket"))[0]) != 503 else None

    return await until(decided)


@contextlib.asynccontextmanager
async def listening(app: web.Application) -> AsyncIterator[str]:
    await (runner := web.AppRunner(app)).setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    try:
        yield f"http://127.0.0.1:{runner.addresses[0][1]}"
    finally:
        await runner.cleanup()


def application(*middleware: Any, path: str = "socket.io", **options: object) -> tuple[Any, web.Application]:
    sio = socketio.AsyncServer(async_mode="aiohttp", **options)
    sio.on("hello", lambda _: True)
    sio.attach(app := web.Application(middlewares=map(web.middleware, middleware)), path)
    return sio, app


async def test_server_on_another_path_than_the_nodes_keeps_its_clients(cluster: Cluster, urls: list[str]) -> None:
    sio, app = application(path="live", cookie="io")
    async with listening(app) as own, linked(cluster, sio):
        status, headers, body = await handshake(urls[0], "polling", Origin="https://allowed-by-the-node.test")
        (sid,) = sio.environ
        assert (status, headers["Set-Cookie"]) == (200, f"io={sid}; path=/; SameSite=Lax") and sid not in body
        assert "aiohttp.request" in sio.environ[sid]
        assert (await handshake(f"{own}/live/?EIO=4&", "polling"))[0] == 401


@pytest.mark.parametrize(
    "command",
    [
        f"{UVICORN} --port 0 --workers 2",
        f"{GUNICORN} -b 127.0.0.1:0 -w 2 -k gevent sites:wsgi('gevent')",
        f"{GUNICORN} -b 127.0.0.1:0 -w 2 --preload sites:wsgi()",
    ],
    ids=["uvicorn", "gunicorn-gevent", "gunicorn-preload"],
)
async def test_each_process_on_a_shared_port_runs_its_middleware(
    start: Any, urls: list[str], clients: Clients, tmp_path: Path, command: str
) -> None:
    pids = set()

    async def reached_both() -> bool:
        seen = await (await visit(clients, urls[0], ticket(tmp_path))).call("who", timeout=TIMEOUT)
        assert seen["user"] == ["ann", VISITOR]
        pids.add(seen["pid"])
        return len(pids) == 2

    with start(command) as parent:
        assert await first_status(urls[0]) == 401
        await check_guard(clients, urls[0], tmp_path)
        await until(reached_both)
        assert parent.pid not in pids


@pytest.mark.parametrize("command", [f"{UVICORN} --port 0 --ws none", "sites.py aiohttp 0", "sites.py werkzeug 0"])
async def test_move_spends_no_ticket_and_keeps_what_middleware_added(
    start: Any, urls: list[str], clients: Clients, tmp_path: Path, command: str
) -> None:
    with start(command, STARLING_RESUME="1"):
        assert await first_status(urls[0]) == 401
        client = await visit(clients, urls[0], ticket(tmp_path))
        before = await client.call("who", timeout=TIMEOUT)
    with start(command, STARLING_RESUME="1") as process:
        assert await first_status(urls[0]) == 401
        assert await client.call("who", timeout=TIMEOUT) == before | {"pid": process.pid}
    assert (before["user"], client.disconnects) == (["ann", VISITOR], [])


async def test_middleware_runs_again_if_its_result_cannot_move(
    cluster: Cluster, urls: list[str], clients: Clients, caplog: pytest.LogCaptureFixture
) -> None:
    tenant, members = contextvars.ContextVar("tenant"), {"ann", "bob"}

    async def guard(request: web.Request, handler: Any) -> Any:
        tenant.set(request.query["user"])
        return await handler(request) if tenant.get() in members else web.Response(status=403)

    (old, old_app), (new, new_app) = application(guard), application(guard)
    new.on("tenant", lambda _: tenant.get())
    async with listening(old_app), listening(new_app):
        async with linked(cluster, old, resume=True):
            ann, bob = [await clients.connect(f"{urls[0]}?user={user}") for user in sorted(members)]
        members.remove("bob")
        async with linked(cluster, new, resume=True):
            assert await ann.call("tenant", timeout=TIMEOUT) == "ann"
            await until(lambda: bob.disconnects)
            await ann.disconnect()
    assert "it sets the context variable tenant" in caplog.text


@pytest.mark.parametrize(("server", "user"), [("wsgiref", ["ann", "127.0.0.1"]), ("wsgiref-forked", None)])
async def test_unsupported_server_gets_handshakes_at_its_port(
    start: Any, urls: list[str], clients: Clients, tmp_path: Path, server: str, user: object
) -> None:
    (port,) = free_ports(1)
    with start(f"sites.py {server} {port}", STARLING_HTTP_PORT=str(port)):
        await until(lambda: "cannot give wsgiref the visitor's address" in (tmp_path / "log").read_text())
        assert (await handshake(urls[0], "websocket"))[0] == 401
        client = await visit(clients, urls[0], ticket(tmp_path))
        assert (await client.call("who", timeout=TIMEOUT))["user"] == user


@pytest.mark.parametrize("required", [False, None, True])
@pytest.mark.parametrize(("status", "cause"), [(302, "redirects the handshake"), (404, "is not mounted")])
async def test_guard_that_cannot_run_is_named(
    cluster: Cluster, urls: list[str], caplog: pytest.LogCaptureFixture, required: Any, status: int, cause: str
) -> None:
    async def redirect(request: web.Request, handler: Any) -> Any:
        raise web.HTTPFound("https://www.test/")

    sio, app = application(redirect)
    async with (
        listening(app if status == 302 else web.Application()),
        linked(cluster, sio, require_guards=required) as it,
    ):
        waiting = asyncio.create_task(it.wait())
        # Calling `wait` marks the worker as one without an HTTP server, but a redirect proves that it has one.
        is_refused = status == 302 if required is None else required
        assert await first_status(urls[0]) == (status if is_refused else 101)
    await waiting
    assert cause in caplog.text


async def test_worker_waits_for_its_server(cluster: Cluster, urls: list[str], caplog: pytest.LogCaptureFixture) -> None:
    sio, app = application()
    async with linked(cluster, sio) as starling:
        await until(lambda: "This worker gets no clients" in caplog.text)
        starling._worker.update_site()
        assert not starling._worker.is_ready()
        async with listening(app):
            assert await first_status(urls[0]) == 101


async def test_private_server_that_only_uses_the_worker_is_not_the_application(cluster: Cluster) -> None:
    sio, app = application()
    async with listening(app), linked(cluster, sio) as starling:
        assert route_to(sio, app) and not route_to(sio, lambda: (starling, sio, sio.eio))


async def test_every_kind_of_refusal_stands(cluster: Cluster, urls: list[str]) -> None:
    async def guard(request: web.Request, handler: Any) -> Any:
        match request.query["by"]:
            case "engine":
                return await handler(request)
            case "hanging-up":
                request.transport.abort()
            case "afterwards":
                await handler(request)
                raise web.HTTPTooManyRequests
        response = web.Response(status=int(request.query["by"]), text="é" * 1000)
        response.enable_compression()
        return response

    sio, app = application(guard)
    sio.eio.on("connect", lambda *_: "closed today")
    async with listening(app), linked(cluster, sio):
        for status in (404, 200):
            assert (await handshake(urls[0], "polling", f"by={status}"))[::2] == (status, "é" * 1000)
        for by, status in {"exception": 500, "hanging-up": 503, "afterwards": 429, "engine": 401}.items():
            assert (await handshake(urls[0], "websocket", f"by={by}"))[0] == status
        assert not sio.eio.sockets
