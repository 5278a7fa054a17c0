"""Runs `sites.py`, and visits it from an address that no server trusts."""

import contextlib
import os
import secrets
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import aiohttp
from harness import PACKAGE, TESTS, TIMEOUT, Client, Clients

VISITOR = "127.0.0.9"
UVICORN = f"-m uvicorn --factory sites:asgi --timeout-worker-healthcheck {TIMEOUT}"
GUNICORN = "-m gunicorn --no-control-socket"


@contextlib.contextmanager
def site(arguments: str, folder: Path, **variables: str) -> Iterator[subprocess.Popen]:
    """Its output goes to the file `log` in the folder."""
    environment = {**os.environ, "PYTHONPATH": str(PACKAGE / "src"), "PYTHONDONTWRITEBYTECODE": "1", **variables}
    with (folder / "log").open("a") as log:
        process = subprocess.Popen(
            [sys.executable, *arguments.split()],
            cwd=TESTS,
            env=environment | {"TICKETS": str(folder)},
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        print((folder / "log").read_text())


def ticket(folder: Path, user: str = "ann") -> str:
    (folder / (name := secrets.token_hex(8))).write_text(user)
    return f"ticket={name}"


def session(address: str = VISITOR) -> aiohttp.ClientSession:
    return aiohttp.ClientSession(connector=aiohttp.TCPConnector(local_addr=(address, 0)))


async def get(url: str, headers: dict[str, str] | None = None, address: str = VISITOR) -> tuple[int, Any, str]:
    async with session(address) as http, http.get(url, headers=headers, allow_redirects=False) as response:
        return response.status, response.headers, await response.text() if response.status != 101 else ""


async def handshake(url: str, transport: str, query: str = "", **headers: str) -> tuple[int, Any, str]:
    if transport == "websocket":
        headers |= {"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": "13"}
        headers["Sec-WebSocket-Key"] = "dGhlIHNhbXBsZSBub25jZQ=="
    return await get(f"{url}/socket.io/?EIO=4&transport={transport}&{query}", headers)


async def visit(clients: Clients, url: str, query: str, transport: str = "websocket", prefix: str = "") -> Client:
    client = clients.create()
    client.eio.http = session()
    options = {"transports": [transport], "namespaces": ["/"], "socketio_path": f"{prefix}/socket.io"}
    await client.connect(f"{url}?{query}", headers={"X-Role": "admin"}, wait_timeout=TIMEOUT, **options)
    return client


async def check_guard(
    clients: Clients, url: str, folder: Path, prefix: str = "", address: str = VISITOR, upgrade_has_cookie: bool = True
) -> None:
    for transport, accepted in (("polling", 200), ("websocket", 101)):
        status, headers, body = await handshake(url + prefix, transport)
        assert (status, headers["WWW-Authenticate"], body) == (401, "Ticket", "no ticket")
        status, headers, _ = await handshake(url + prefix, transport, ticket(folder))
        cookies = ["seen=1"] if upgrade_has_cookie or transport == "polling" else []
        assert (status, headers.getall("Set-Cookie", [])) == (accepted, cookies)
        client = await visit(clients, url, ticket(folder), transport, prefix)
        seen = await client.call("who", timeout=TIMEOUT)
        assert (seen["user"], seen["leaked"]) == (["ann", address], [])
        await client.disconnect()
