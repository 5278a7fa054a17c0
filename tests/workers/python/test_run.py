"""Applications under `starling run`: their middleware, their visitors' addresses, their ports and their processes."""

import asyncio
import contextlib
import json
import os
import signal
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from harness import PACKAGE, TIMEOUT, Clients, free_ports, until
from visitors import (
    GUNICORN,
    UVICORN,
    VISITOR,
    check_guard,
    get,
    handshake,
    site,
    ticket,
    visit,
)

STARLING = os.path.abspath(os.environ["STARLING_BIN"])
FORWARDED = {"X-Forwarded-For": "203.0.113.7", "X-Forwarded-Proto": "https"}


@contextlib.asynccontextmanager
async def running(command: str, folder: Path, output: str = "the application serves") -> AsyncIterator[list[str]]:
    """Yields the URLs of the client port, the admin port and the application's own port."""
    port, admin, own = ports = free_ports(3)
    variables = {"STARLING_SERVER__LISTEN": f"127.0.0.1:{port}", "STARLING_SERVER__ADMIN_LISTEN": f"127.0.0.1:{admin}"}
    variables["PYTHONPATH"] = os.pathsep.join([str(PACKAGE / "src"), str(folder)])
    with site(command.format(own=own), folder, (STARLING, "run", "--"), SITE_PREFIX="/live", **variables):
        await until(lambda: output in (folder / "log").read_text())
        yield [f"http://127.0.0.1:{each}" for each in ports]


def install(folder: Path) -> None:
    """Makes Python read the package's .pth file, as after `pip install`."""
    (folder / "sitecustomize.py").write_text(f"import site; site.addsitedir({str(PACKAGE)!r})")


async def peer(url: str, headers: dict[str, str], address: str = VISITOR) -> object:
    return json.loads((await get(f"{url}/peer", headers, address))[2])


async def check_site(clients: Clients, url: str, folder: Path) -> None:
    await check_guard(clients, url, folder, "/live")
    chosen = {**FORWARDED, "SCRIPT_NAME": "/pe", "Starling-Peer": "0 127.0.0.1 https"}
    assert await peer(url, chosen) == [VISITOR, "http", []]
    for origin in (url, url.replace("http", "https")):
        status, headers, _ = await handshake(f"{url}/live", "polling", ticket(folder), Origin=origin)
        assert (status, headers.getall("Access-Control-Allow-Origin")) == (200, [origin])
    status, headers, _ = await handshake(f"{url}/live", "polling", ticket(folder), Origin="https://other.test")
    assert (status, headers.get("Access-Control-Allow-Origin")) == (400, None)
    assert (await handshake(f"{url}/live", "websocket", ticket(folder), Origin="https://other.test"))[0] in (400, 403)


@pytest.mark.parametrize("server", ["aiohttp", "tornado", "gevent", "eventlet", "reloader"])
async def test_node_serves_the_site_at_its_fixed_port(clients: Clients, tmp_path: Path, server: str) -> None:
    async with running(f"sites.py {server} {{own}}", tmp_path) as (url, _, own):
        assert await peer(url, {}) == [VISITOR, "http", []]
        await check_site(clients, own, tmp_path)


@pytest.mark.parametrize(
    ("command", "behind_proxy"),
    [
        (f"{UVICORN} --port {{own}}", "203.0.113.7"),
        (f"{UVICORN} --port {{own}} --reload", "203.0.113.7"),
        (f"{GUNICORN} -w 2 --preload -b 127.0.0.1:{{own}} sites:wsgi()", "127.0.0.1"),
    ],
    ids=["uvicorn", "uvicorn-reloader", "gunicorn"],
)
async def test_command_with_a_port_reloads_and_trusts_only_a_local_proxy(
    clients: Clients, tmp_path: Path, command: str, behind_proxy: str
) -> None:
    install(tmp_path)
    async with running(command, tmp_path) as (url, admin, own):
        assert await asyncio.to_thread(subprocess.call, [STARLING, "reload", "--admin", admin]) == 0
        await check_site(clients, own, tmp_path)
        assert await peer(url, FORWARDED, "127.0.0.1") == [behind_proxy, "https", []]


async def test_server_that_has_kept_its_port_serves_through_the_node(clients: Clients, tmp_path: Path) -> None:
    async with running(f"{GUNICORN} --threads 4 -b 127.0.0.1:{{own}} sites:wsgi()", tmp_path) as (url, _, _):
        await check_site(clients, url, tmp_path)
    assert "Gunicorn keeps its own port" in (tmp_path / "log").read_text()


async def test_address_that_the_node_cannot_use_is_named(tmp_path: Path) -> None:
    async with running(f"{GUNICORN} -b 127.0.0.2:{{own}} sites:wsgi()", tmp_path, "the node cannot send requests"):
        assert "the application serves" not in (tmp_path / "log").read_text()


async def test_forked_job_and_child_with_a_private_server_get_no_clients(clients: Clients, tmp_path: Path) -> None:
    async with running("sites.py parent {own}", tmp_path) as (url, _, _):
        await until(lambda: (tmp_path / "log").read_text().count("Running on") == 2)
        first = await visit(clients, url, ticket(tmp_path), prefix="/live")
        os.kill(pid := (await first.call("who", timeout=TIMEOUT))["pid"], signal.SIGUSR1)
        await until(lambda: "the job has linked" in (tmp_path / "log").read_text())
        # A process inspects its servers at its next tick.
        await asyncio.sleep(0.6)
        members = [await visit(clients, url, ticket(tmp_path), prefix="/live") for _ in range(6)]
        assert {(await member.call("who", timeout=TIMEOUT))["pid"] for member in members} == {pid}
