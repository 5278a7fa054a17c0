"""Applications under `starling start`: they link without an edit, or serve as stock servers with a reason."""

import asyncio
import json
import os
import socket
import subprocess
import sys
import time
from pathlib import Path

import aiohttp
import pytest
from harness import PACKAGE, TIMEOUT, Clients, free_ports, until
from instances import copy_package, instance
from visitors import GUNICORN, UVICORN, VISITOR, check_guard, get

BOUND = f"python {GUNICORN} -b 127.0.0.1:$PORT"
COMMANDS = {
    **{name: f"python -m sites {name} $PORT" for name in ("aiohttp", "tornado", "gevent", "eventlet", "reloader")},
    "uvicorn": f"python {UVICORN} --port $PORT",
    "uvicorn-workers": f"python {UVICORN} --port $PORT --workers 2",
    "gunicorn-preload": f"{BOUND} -w 2 --preload --reuse-port 'sites:wsgi()'",
    "gunicorn-gevent": f"""{BOUND} -k gevent 'sites:wsgi("gevent")'""",
    "gunicorn-uvicorn": f"{BOUND} -k uvicorn.workers.UvicornWorker 'sites:asgi()'",
}


def flags_for(server: str) -> str:
    """The arguments of `starling`. A server with several processes and no message queue needs `--adapter`."""
    return "start --adapter keep" if server in ("uvicorn-workers", "gunicorn-preload") else "start"


@pytest.mark.parametrize("server", COMMANDS)
async def test_site_links_and_keeps_its_guard_and_address(clients: Clients, tmp_path: Path, server: str) -> None:
    with instance(tmp_path, COMMANDS[server], flags_for(server), SITE_UNEDITED="1", SITE_PREFIX="/live") as site:
        await site.links()
        # As on a stock server, WSGI middleware cannot add a header to the reply to an upgrade.
        is_async = server in ("aiohttp", "tornado") or "uvicorn" in server
        await check_guard(clients, site.url, site.folder, "/live", upgrade_has_cookie=is_async)
        assert json.loads((await get(f"{site.url}/peer"))[2]) == [VISITOR, "http", []]
        with pytest.raises(aiohttp.ClientConnectorError):
            await get(f"http://127.0.0.2:{site.port}/peer")
        assert "Traceback" not in site.log()


@pytest.mark.parametrize("server", ["eventlet", "gunicorn-preload"])
async def test_site_that_calls_use_starling_restarts(clients: Clients, tmp_path: Path, server: str) -> None:
    with instance(tmp_path, COMMANDS[server], flags_for(server)) as site:
        await site.links()
        await site.command("restart")
        await check_guard(clients, site.url, site.folder, upgrade_has_cookie=False)
        assert "as a stock server" not in site.log()


# A launcher that tries to bind the application's private port, and then runs its arguments. It imitates the kernel
# assigning that port to another socket.
TAKER = """import contextlib, os, socket, sys
taker = socket.socket()
taker.set_inheritable(True)
with contextlib.suppress(OSError):
    taker.bind(("127.0.0.1", int(os.environ["STARLING_HTTP_PORT"])))
os.execvp(sys.argv[1], sys.argv[1:])"""


@pytest.mark.parametrize("server", ["uvicorn", "gunicorn-preload"])
async def test_other_socket_cannot_take_the_private_port_during_a_start(tmp_path: Path, server: str) -> None:
    with instance(tmp_path, f"python -c '{TAKER}' {COMMANDS[server]}", flags_for(server), SITE_UNEDITED="1") as site:
        await site.links()


async def test_use_starling_after_the_link_returns_the_worker(tmp_path: Path) -> None:
    with instance(tmp_path, "python -m service late-call") as service:
        await service.prints("counted 0")


async def test_job_and_other_server_of_a_script_are_left_alone(clients: Clients, tmp_path: Path) -> None:
    (other,) = free_ports(1)
    script = f"""python {GUNICORN} -b 127.0.0.1:{other} wsgiref.simple_server:demo_app &
        python -c 'import service, sys; service.wsgi(); print("job:", "starling_worker" in sys.modules)'
        {BOUND} -w 2 'service:wsgi()'"""
    with instance(tmp_path, script, "start --adapter replace") as service:
        await service.prints("the application serves pid")
        assert "job: False" in service.log()
        assert "Hello world" in (await get(f"http://127.0.0.1:{other}"))[2]
        members, pids = [], set()

        async def has_reached_both() -> bool:
            members.append(await clients.connect(service.url))
            pids.add(await members[-1].call("pid", timeout=TIMEOUT))
            return len(pids) == 2

        await until(has_reached_both)
        # Without a message queue, a callback runs for each recipient.
        await members[0].emit("poll")
        await until(lambda: members[0].events.count(("voted", 1)) == len(members))


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        ("python -m service unpatched", "async_mode 'gevent' needs monkey patching"),
        ("python -m service own-check", "it has its own Checking.verify_request"),
        ("python -m service also-unix", "its HTTP server listens on a Unix socket"),
        ("python -m service wsgiref-with-call", "its HTTP server is not supported"),
        (f"{BOUND} --threads 4 --proxy-protocol auto 'service:wsgi()'", "the node does not support Gunicorn's setting"),
    ],
    ids=["unpatched", "own-check", "also-unix", "unknown", "proxy-protocol"],
)
async def test_what_cannot_link_serves_as_stock(clients: Clients, tmp_path: Path, command: str, reason: str) -> None:
    with instance(tmp_path, command) as service:
        # An unknown server shows itself only at its first handshake.
        if "wsgiref" not in command:
            await service.prints(reason)
        await service.listens()
        client = await clients.connect(service.url, transports=["polling"])
        assert await client.call("pid", timeout=TIMEOUT)
        await service.prints(f"serves as a stock server, because {reason}")


def test_node_has_left_the_port_when_it_reports_a_stock_server(tmp_path: Path) -> None:
    with instance(tmp_path, "python -m service also-unix") as service, socket.socket() as probe:
        asyncio.run(service.prints("found python-socketio"))
        # The probe must follow the message more closely than `prints` allows.
        deadline = time.monotonic() + TIMEOUT
        while "as a stock server" not in service.log() or probe.connect_ex(("127.0.0.1", service.port)):
            assert time.monotonic() < deadline
            time.sleep(0.0001)
        probe.settimeout(TIMEOUT)
        probe.sendall(b"GET / HTTP/1.0\r\n\r\n")
        assert b" 404 " in probe.recv(100)


async def test_version_that_cannot_link_gets_the_port_back(tmp_path: Path) -> None:
    script = f"""mode=$(cat mode || echo threading); echo gevent > mode; {BOUND} "service:wsgi('$mode')" """
    with instance(tmp_path, script) as service:
        await service.links()
        await service.command("restart")
        await service.prints("needs monkey patching")
        await service.listens()
        assert (await get(service.url))[0] == 404


async def test_launcher_finds_its_port_free_after_a_restart(tmp_path: Path) -> None:
    probe = "from socket import socket; own = ('127.0.0.1', $PORT); socket().bind(own); assert socket().connect_ex(own)"
    with instance(tmp_path, f'python -c "{probe}" && python -m service flask') as service:
        await service.links()
        await service.command("restart")
        assert (await get(service.url))[0] == 404


async def test_port_in_use_is_the_error_of_the_application(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        with instance(tmp_path, "python -m service flask", PORT=str(port)) as service:
            await service.prints(f"Port {port} is in use by another program")


@pytest.mark.parametrize("has_hooks", [True, False])
def test_copy_runs_the_other_sitecustomize_and_yields_to_a_new_package(tmp_path: Path, has_hooks: bool) -> None:
    copy, own = copy_package(tmp_path / "copy"), tmp_path / "own"
    own.mkdir()
    (own / "sitecustomize.py").write_text("print('customized')")
    if has_hooks:
        (own / "starling_worker").symlink_to(PACKAGE / "src/starling_worker")
    else:
        (own / "starling_worker").mkdir()
        (own / "starling_worker/__init__.py").touch()
    variables = {"PYTHONPATH": f"{copy}{os.pathsep}{own}", "STARLING_RUN": "1:token"}
    script = "import importlib.util; print(importlib.util.find_spec('starling_worker').origin)"
    output = subprocess.check_output(
        [sys.executable, "-Bc", script], env=variables, stderr=subprocess.STDOUT, text=True
    )
    assert output.splitlines() == ["customized", f"{own if has_hooks else copy}/starling_worker/__init__.py"]
