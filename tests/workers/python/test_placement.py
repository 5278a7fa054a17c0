"""Whether a Python server becomes a worker, stays a stock server or is refused, with one real process for each.

All cases are in node/src/app/supervisor/placement/table.txt.
"""

import pytest
from harness import TIMEOUT, free_ports, until
from instances import instance
from test_adoption import HIDDEN, cluster
from test_lazy import FORWARDS, HEALTH_FIRST, UVICORN, first_member
from test_unedited import COMMANDS
from visitors import get

REPLAY = {"flags": "start --replay shouted", "STARLING_STORE__KIND": "memory"}

TWO_SERVERS = """
import asyncio, os, socketio, uvicorn
from socketio.async_pubsub_manager import AsyncPubSubManager

class Queue(AsyncPubSubManager):
    async def _publish(self, data):
        pass

    async def _listen(self):
        yield await asyncio.Future()

def mount(path):
    manager = Queue() if path in os.environ["QUEUES"] else None
    sio = socketio.AsyncServer(async_mode="asgi", client_manager=manager)
    sio.on("path", lambda sid: path)
    return socketio.ASGIApp(sio, socketio_path=path)

mounts = {f"/{path}/": mount(path) for path in ("news", "games")}

async def app(scope, receive, send):
    await mounts.get(scope.get("path"), mounts["/news/"])(scope, receive, send)

uvicorn.run(app, port=int(os.environ["PORT"]))
"""


async def test_with_replay_a_server_that_attaches_socket_io_late_becomes_a_worker(clients, tmp_path):
    with instance(tmp_path, UVICORN, BUILD_AT="/attach", **REPLAY) as site:
        await site.prints(FORWARDS)
        await first_member(clients, site, "/attach")


async def test_server_on_the_port_flag_becomes_a_worker_late_beside_another_process(clients, tmp_path):
    (port,) = free_ports(1)
    command, flags = f"sleep 600 & {UVICORN.replace('$PORT', str(port))}", f"start --port {port}"
    with instance(tmp_path, command, flags, BUILD_AT="/attach", PORT="", **cluster()) as site:
        site.port, site.url = port, f"http://127.0.0.1:{port}"
        await first_member(clients, site, "/attach")


async def test_health_server_keeps_its_own_port(clients, tmp_path):
    (port,) = free_ports(1)
    start = "subprocess.Popen([sys.executable, '-m', 'wrapped', 'plain'])"
    (script := tmp_path / "health.py").write_text(HEALTH_FIRST.format(port=port, start=start))
    with instance(tmp_path, f"python {script}", f"start --port {port}", **cluster()) as site:
        await site.listens()
        await get(f"{site.url}/begin")
        await site.links()
        assert await (await clients.connect(f"http://127.0.0.1:{port}")).call("pid", timeout=TIMEOUT)
        assert FORWARDS not in site.log()


async def test_cluster_refuses_a_socket_io_mount_that_only_a_test_request_reveals(tmp_path):
    (script := tmp_path / "hidden.py").write_text(HIDDEN)
    health, port = free_ports(2)
    with instance(tmp_path, f"python {script} {health} {port}", PORT="", **cluster()) as service:
        await until(lambda: service.process.poll() == 1)
        assert "the health server runs" in service.log() and "does not visibly lead" in service.log()


@pytest.mark.parametrize("server", ["aiohttp", "gunicorn-gevent"])
@pytest.mark.parametrize(
    "variables",
    ["-u STARLING_RUN_SETTINGS", "STARLING_RUN_SETTINGS=own_ports,stock_fallback,auto_link,own_options"],
    ids=["run", "start-of-0.6.0"],
)
async def test_worker_refuses_a_supervisor_before_0_7_0(tmp_path, variables, server):
    with instance(tmp_path, f"env {variables} {COMMANDS[server]}", SITE_UNEDITED="1") as service:
        await service.prints("needs `starling start` of 0.8.0 or later")
        assert await until(service.process.poll)


async def test_cluster_refuses_a_python_that_ignores_pythonpath(tmp_path):
    with instance(tmp_path, "exec python -E -m http.server $PORT", **cluster()) as service:
        await until(lambda: service.process.poll() == 1)
        assert "a cluster needs a worker" in service.log() and "runs with -E" in service.log()


@pytest.mark.parametrize(("queues", "chosen"), [("news games", "games"), ("games", "news")])
async def test_one_of_two_servers_is_the_worker_if_the_other_has_a_queue(clients, tmp_path, queues, chosen):
    (script := tmp_path / "two.py").write_text(TWO_SERVERS)
    with instance(tmp_path, f"python {script}", QUEUES=queues, **cluster()) as service:
        await service.links()
        assert f"server at /{chosen}." in service.log() and "sticky sessions" in service.log()
        other = "games" if chosen == "news" else "news"
        assert f"the further Socket.IO server at /{other} " in await service.command("top", "--json")
        for path in ("news", "games"):
            client = await clients.connect(service.url, socketio_path=path)
            assert await client.call("path", timeout=TIMEOUT) == path


@pytest.mark.parametrize(
    ("flags", "queues", "outcome"),
    [("start", "news games", "serves as a stock server"), ("start --workers 2", "", "--local-server /news")],
)
async def test_neither_of_two_servers_is_the_worker_if_both_or_none_have_a_queue(tmp_path, flags, queues, outcome):
    (script := tmp_path / "two.py").write_text(TWO_SERVERS)
    with instance(tmp_path, f"python {script}", flags, QUEUES=queues) as service:
        await service.prints(outcome)
        assert "several Socket.IO servers" in service.log()


async def test_server_that_is_declared_local_needs_no_queue(clients, tmp_path):
    (script := tmp_path / "two.py").write_text(TWO_SERVERS)
    with instance(tmp_path, f"python {script}", "start --local-server /games", QUEUES="", **cluster()) as service:
        await service.links()
        assert "server at /news." in service.log()
        client = await clients.connect(service.url, socketio_path="games")
        assert await client.call("path", timeout=TIMEOUT) == "games"
