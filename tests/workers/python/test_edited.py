"""Applications that call `use_starling` under `starling start`: middleware, client addresses and child processes."""

import asyncio
import json
import os
import signal
from pathlib import Path

import pytest
from harness import PACKAGE, TESTS, TIMEOUT, Clients, until
from instances import Instance, instance
from test_unedited import COMMANDS
from visitors import VISITOR, check_guard, get, handshake, ticket, visit

FORWARDED = {"X-Forwarded-For": "203.0.113.7", "X-Forwarded-Proto": "https"}


def installed(folder: Path) -> str:
    """A `PYTHONPATH` with which Python reads the package's .pth file, as after `pip install`."""
    (folder / "sitecustomize.py").write_text(f"import site; site.addsitedir({str(PACKAGE)!r})")
    return os.pathsep.join(map(str, [PACKAGE / "src", folder, TESTS]))


async def peer(url: str, headers: dict[str, str], address: str = VISITOR) -> object:
    return json.loads((await get(f"{url}/peer", headers, address))[2])


async def check_site(clients: Clients, site: Instance, server: str) -> None:
    url, folder = site.url, site.folder
    await check_guard(clients, url, folder, "/live", upgrade_has_cookie=server in ("aiohttp", "tornado", "uvicorn"))
    chosen = {**FORWARDED, "SCRIPT_NAME": "/pe", "Starling-Peer": "0 127.0.0.1 https"}
    assert await peer(url, chosen) == [VISITOR, "http", []]
    status, headers, _ = await handshake(f"{url}/live", "polling", ticket(folder), Origin=url)
    assert (status, headers.getall("Access-Control-Allow-Origin")) == (200, [url])
    for origin in (url.replace("http", "https"), "https://other.test"):
        status, headers, _ = await handshake(f"{url}/live", "polling", ticket(folder), Origin=origin)
        assert (status, headers.get("Access-Control-Allow-Origin")) == (400, None)
        assert (await handshake(f"{url}/live", "websocket", ticket(folder), Origin=origin))[0] in (400, 403)


@pytest.mark.parametrize("server", ["aiohttp", "tornado", "gevent", "eventlet", "reloader"])
async def test_site_checks_origins_and_ignores_forged_headers(clients: Clients, tmp_path: Path, server: str) -> None:
    with instance(tmp_path, COMMANDS[server], SITE_PREFIX="/live") as site:
        await site.links()
        await check_site(clients, site, server)


@pytest.mark.parametrize(
    ("server", "command", "behind_proxy"),
    [
        ("uvicorn", COMMANDS["uvicorn"], "203.0.113.7"),
        ("uvicorn", f"{COMMANDS['uvicorn']} --reload", "203.0.113.7"),
        ("gunicorn", COMMANDS["gunicorn-preload"], "127.0.0.1"),
    ],
    ids=["uvicorn", "uvicorn-reloader", "gunicorn"],
)
async def test_site_with_the_installed_package_reloads_and_trusts_only_a_local_proxy(
    clients: Clients, tmp_path: Path, server: str, command: str, behind_proxy: str
) -> None:
    flags = "start --adapter replace" if server == "gunicorn" else "start"
    with instance(tmp_path, command, flags, SITE_PREFIX="/live", PYTHONPATH=installed(tmp_path)) as site:
        await site.links()
        await site.command("reload")
        await check_site(clients, site, server)
        assert await peer(site.url, FORWARDED, "127.0.0.1") == [behind_proxy, "https", []]


async def test_forked_job_and_child_with_a_private_server_get_no_clients(clients: Clients, tmp_path: Path) -> None:
    with instance(tmp_path, "python -m sites parent $PORT") as site:
        await site.prints("the application serves pid")
        await until(lambda: site.log().count("Running on") == 2)
        first = await visit(clients, site.url, ticket(site.folder))
        os.kill(pid := (await first.call("who", timeout=TIMEOUT))["pid"], signal.SIGUSR1)
        await site.prints("the job has linked")
        # Wait until the child processes' workers have next checked for an HTTP server. A bug in that check would let
        # them take clients.
        await asyncio.sleep(0.6)
        members = [await visit(clients, site.url, ticket(site.folder)) for _ in range(6)]
        assert {(await member.call("who", timeout=TIMEOUT))["pid"] for member in members} == {pid}
