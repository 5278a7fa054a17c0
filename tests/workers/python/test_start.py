"""The checks of `use_starling`, and the installed package."""

import asyncio
import contextlib
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

import pytest
import socketio
from harness import PACKAGE, WORKER_KEY, Worker, free_ports, linked, running, until
from starling_worker import StarlingError, use_starling


def server(**options):
    return socketio.Server(async_mode="threading", **options)


def test_wrong_key_fails_and_leaves_the_server_usable(cluster):
    sio, url = server(), cluster.nodes[0].admin
    with pytest.raises(StarlingError, match="HTTP 401: .*key"):
        use_starling(sio, url=url, key="wrong")
    starling = use_starling(sio, url=url, key=WORKER_KEY)
    try:
        with pytest.raises(StarlingError, match="already been called"):
            use_starling(sio, url=url, key=WORKER_KEY)
    finally:
        starling.close(window=0)


async def test_unreachable_node():
    url = f"http://127.0.0.1:{free_ports(1)[0]}"
    with pytest.raises(StarlingError, match="cannot link to 127.0.0.1"):
        await use_starling(socketio.AsyncServer(), url=url, timeout=0.1)


async def test_unexpected_exception_ends_only_one_attempt_to_link(cluster, monkeypatch, caplog):
    open_connection = asyncio.open_connection

    def fail_once(*_, **__):
        monkeypatch.setattr(asyncio, "open_connection", open_connection)
        raise RuntimeError("a deliberate failure")

    monkeypatch.setattr(asyncio, "open_connection", fail_once)
    starling = await use_starling(socketio.AsyncServer(), url=cluster.nodes[0].admin, key=WORKER_KEY)
    await starling.close(window=0)
    assert "a deliberate failure" in caplog.text


async def test_cancelled_start_leaves_the_server_usable(cluster):
    sio, url = socketio.AsyncServer(), cluster.nodes[0].admin
    starting = asyncio.create_task(use_starling(sio, url=url, key=WORKER_KEY))
    await asyncio.sleep(0)
    starting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await starting
    await (await use_starling(sio, url=url, key=WORKER_KEY)).close(window=0)


def test_late_connect_handler_is_an_error(cluster):
    class Guarded(socketio.Namespace):
        def on_connect(self, sid, environ):
            return False

    sio = server()
    starling = use_starling(sio, url=cluster.nodes[0].admin, key=WORKER_KEY)
    try:
        for namespace in (None, "/", "*"):
            with pytest.raises(StarlingError, match="register it before use_starling"):
                sio.on("connect", lambda *_: False, namespace)
        with pytest.raises(StarlingError, match="register it before use_starling"):
            sio.register_namespace(Guarded("/"))
        sio.on("message", print)
        sio.register_namespace(Guarded("/new"))
        assert "message" in sio.handlers["/"] and "/new" in sio.namespace_handlers
    finally:
        starling.close(window=0)


async def test_async_server_accepts_a_connect_handler_until_the_next_await(cluster, urls, clients):
    sio = socketio.AsyncServer()
    async with linked(cluster, sio, serve_clients=True):
        sio.on("connect", lambda *_: False)
        for url in urls:
            client = await clients.attempt(url)
            assert await until(lambda client=client: client.refusals) == [{"message": "Connection rejected by server"}]
        with pytest.raises(StarlingError, match="register it before use_starling"):
            sio.on("connect", lambda *_: True)


def test_differing_settings_are_logged_once(cluster, caplog, monkeypatch):
    # A slow start would log a reminder.
    monkeypatch.setattr("starling_worker._worker._FIRST_REMINDER_SECONDS", 60)
    use_starling(server(ping_interval=7), url=cluster.nodes[0].admin, key=WORKER_KEY).close(window=0)
    (message,) = caplog.messages
    assert "ping_interval is 7 here and 25.0 on the node" in message


def test_unsupported_servers(cluster):
    url, changed = cluster.nodes[0].admin, server()
    del changed._binary_packet
    with pytest.raises(StarlingError, match="lacks _binary_packet"):
        use_starling(changed, url=url)
    with pytest.raises(StarlingError, match="needs monkey patching"):
        use_starling(socketio.Server(async_mode="gevent"), url=url)
    with pytest.raises(StarlingError, match="only the serializers"):
        use_starling(server(serializer=type("Custom", (socketio.packet.Packet,), {"encode": str})), url=url)
    with pytest.raises(ValueError, match="admin address"):
        use_starling(server(), url=url.removeprefix("http://"))


@pytest.mark.parametrize(
    ("owner", "name", "parameters", "is_supported"),
    [
        (socketio.Server, "_handle_event_internal", "sid, eio_sid, data, namespace, id", False),
        (socketio.Server, "_handle_eio_message", "eio_sid, data, binary", False),
        (socketio.Server, "_handle_eio_message", "eio_sid, data, binary=False", True),
        (socketio.Server, "_send_packet", "eio_sid, pkt, volatile=False", False),
        (socketio.Manager, "enter_room", "namespace, sid, room, eio_sid=None", False),
    ],
)
def test_changed_parameters_of_the_library_are_named(cluster, monkeypatch, owner, name, parameters, is_supported):
    monkeypatch.setattr(owner, name, eval(f"lambda self, {parameters}: None", {"__name__": owner.__module__}))
    with contextlib.nullcontext() if is_supported else pytest.raises(StarlingError, match=rf"has changed \S*{name}\("):
        use_starling(server(), url=cluster.nodes[0].admin, key=WORKER_KEY).close(window=0)


async def test_installed_wheel(cluster, urls, clients, tmp_path):
    def run(*command):
        return subprocess.run(command, check=True, cwd=tmp_path, stdout=subprocess.PIPE, text=True).stdout.strip()

    run(sys.executable, "-m", "build", "--no-isolation", "--outdir", tmp_path, PACKAGE)
    venv.create(tmp_path / "venv")
    python = tmp_path / "venv/bin/python"
    packages = Path(run(python, "-c", "import sysconfig; print(sysconfig.get_path('purelib'))"))
    # The dependencies come from this environment, so that the test needs no network.
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"))
    run(sys.executable, "-m", "pip", "--python", python, "install", "--no-index", *tmp_path.glob("*.whl"))
    assert (packages / "starling_worker/py.typed").exists() and (packages / "starling_worker.pth").exists()
    with running(Worker("threading", "wheel", cluster.nodes[0].admin, python)):
        client = await clients.connect(urls[1])
        assert (await client.describe())["worker"] == "wheel"
