"""`starling start` refuses what would split an application's rooms, repeat its broadcasts, or lose its settings."""

import os
import signal
from pathlib import Path

import pytest
from harness import TIMEOUT, Clients, until
from instances import Instance, instance
from test_unedited import BOUND, COMMANDS

# Each process emits its id regularly, as it would emit what a message bus delivers.
BUS = """
import os, signal, sys, threading, time, socketio
from werkzeug.serving import run_simple

class Counting(socketio.Manager):
    pass

sio = socketio.Server(async_mode="threading", client_manager=Counting() if "MANAGER" in os.environ else None)
games = set()
sio.on("connect", lambda sid, environ: games.add(sid))
sio.on("disconnect", lambda sid, reason: games.discard(sid))
sio.on("pid", lambda sid: os.getpid())

def beat():
    while not time.sleep(0.02):
        sio.emit("beat", os.getpid())

def save(number, frame):
    os.write(1, f"saved {len(games)} games".encode())
    os._exit(0)

exec(os.environ.get("SET_UP", ""))
threading.Thread(target=beat, daemon=True).start()
run_simple("127.0.0.1", int(os.environ["PORT"]), socketio.WSGIApp(sio), threaded=True)
"""
# The part of python-dotenv that pydantic-settings uses.
DOTENV = """
class DotEnv:
    def dict(self):
        return {"STARLING_CLUSTER": "chat.internal", "STARLING_SERVICE_HOST": "10.0.0.1"}
"""


@pytest.fixture
def bus(tmp_path: Path) -> str:
    (script := tmp_path / "bus.py").write_text(BUS)
    return f"exec python {script}"


async def last_line(service: Instance) -> str:
    assert await until(service.process.poll)
    assert "the application serves pid" not in service.log()
    return service.log().splitlines()[-1]


@pytest.mark.parametrize("server", ["uvicorn-workers", "gunicorn-preload"])
async def test_several_processes_without_a_message_queue_need_the_adapter_flag(tmp_path: Path, server: str) -> None:
    with instance(tmp_path, COMMANDS[server], SITE_UNEDITED="1") as service:
        assert "--adapter keep" in await last_line(service)


async def test_gunicorn_replacing_its_only_worker_needs_no_adapter_flag(clients: Clients, tmp_path: Path) -> None:
    with instance(tmp_path, f"exec {BOUND} 'service:wsgi()'") as service:
        await service.links()
        first = await (await clients.connect(service.url)).call("pid", timeout=TIMEOUT)
        arbiter = int(Path(f"/proc/{first}/stat").read_text().rpartition(")")[2].split()[1])
        os.kill(arbiter, signal.SIGHUP)
        await until(lambda: not Path(f"/proc/{first}").exists())
        assert await (await clients.connect(service.url)).call("pid", timeout=TIMEOUT) != first
        assert "without an adapter" not in service.log()


async def test_custom_manager_without_a_message_queue_is_refused_with_several_workers(tmp_path: Path, bus: str) -> None:
    with instance(tmp_path, bus, "start --workers 2", MANAGER="1") as service:
        assert "Counting has no message queue" in await last_line(service)


async def test_settings_that_only_the_application_loads_are_refused(tmp_path: Path, bus: str) -> None:
    (tmp_path / "dotenv").mkdir()
    (tmp_path / "dotenv/main.py").write_text(DOTENV)
    load = "import dotenv.main; dotenv.main.DotEnv().dict(); os.environ['STARLING_REPLAY__ROOMS'] = 'public:*'"
    with instance(tmp_path, bus, SET_UP=load) as service:
        assert "set STARLING_CLUSTER, STARLING_REPLAY__ROOMS in" in await last_line(service)


async def test_reload_keeps_broadcasts_within_their_own_process(clients: Clients, tmp_path: Path, bus: str) -> None:
    with instance(tmp_path, bus) as service:
        await service.links()
        client = await clients.connect(service.url)
        pid = await client.call("pid", timeout=TIMEOUT)
        await service.command("reload", "--force")
        await until(lambda: client.disconnects)
        assert set(client.events) == {("beat", pid)}
        assert "no longer waiting" not in service.log()


async def test_own_signal_handler_runs_before_the_clients_leave(clients: Clients, tmp_path: Path, bus: str) -> None:
    with instance(tmp_path, bus, "start --recover", SET_UP="signal.signal(signal.SIGTERM, save)") as service:
        await service.links()
        await clients.connect(service.url)
        await service.command("restart")
        assert "saved 1 games" in service.log()
