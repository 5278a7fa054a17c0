"""Flask's test client and reloader, and the connection to the supervisor."""

import asyncio
import json

import flask
import flask_socketio
import pytest
import socketio
import werkzeug._reloader
from harness import TIMEOUT, WORKER_KEY, free_ports, linked, run, until
from starling_worker import StarlingError, use_starling


def flask_application():
    app = flask.Flask(__name__)
    sio = flask_socketio.SocketIO(app, async_mode="threading")
    sio.on_event("connect", lambda: flask_socketio.join_room("lobby"))
    sio.on_event("double", lambda number: sio.emit("doubled", number, to="lobby") or 2 * number)
    return app, sio


async def test_flask_test_client_works_as_on_a_stock_server(cluster):
    app, sio = flask_application()
    async with linked(cluster, sio) as starling:
        first, second = sio.test_client(app), flask_socketio.SocketIOTestClient(app, sio)
        assert first.emit("double", 21, callback=True) == 42
        assert second.get_received() == [{"name": "doubled", "args": [21], "namespace": "/"}]
        await run(starling.wait)


async def test_process_that_only_runs_the_reloader_takes_no_clients(cluster, monkeypatch):
    def child(*_, **__):
        return int(not starling._worker.stopped.done())

    monkeypatch.setattr(werkzeug._reloader.subprocess, "call", child)
    async with linked(cluster, flask_application()[1]) as starling:
        assert await run(werkzeug._reloader.StatReloaderLoop().restart_with_reloader) == 0


async def test_supervisor_gets_the_settings_and_drains_the_worker(cluster, urls, clients, monkeypatch):
    (port,), sio = free_ports(1), socketio.AsyncServer(cors_allowed_origins="https://a.test", ping_timeout=7)
    streams = asyncio.Queue()
    variables = {"RUN": f"{port}:token", "URL": cluster.nodes[0].admin, "KEY": WORKER_KEY}
    for name, value in {**variables, "RECOVER": 1}.items():
        monkeypatch.setenv(f"STARLING_{name}", str(value))
    with pytest.raises(StarlingError, match="cannot reach the supervisor"):
        use_starling(sio)
    async with await asyncio.start_server(lambda *pair: streams.put_nowait(pair), "127.0.0.1", port):
        # The call blocks until the supervisor has replied.
        starting = asyncio.create_task(
            run(use_starling, sio, "http://ignored.test", path="socket.io", serve_clients=True)
        )
        reader, writer = await asyncio.wait_for(streams.get(), TIMEOUT)
        hello = json.loads(await reader.readline())
        writer.write(b"accepted\n")
        starling = await starting
        assert (hello["token"], hello["worker"]) == ("token", starling._worker.id)
        assert hello["settings"] == {
            "replies": "python",
            "compress_polls_from": 1024,
            "compress_websockets_from": 256,
            "path": "/socket.io",
            "origins": ["https://a.test"],
            "allow_upgrades": True,
            "max_payload": 1_000_000,
            "ping_interval_ms": 25_000,
            "ping_timeout_ms": 7000,
        }
        await until(starling._worker.is_ready)
        client = await clients.connect(urls[1])
        writer.write(b"drain 0\n")
        assert await asyncio.wait_for(reader.readline(), TIMEOUT) == b"drained\n"
        await until(lambda: client.disconnects)
        await starling.history("chat:still linked", last=1)
        await starling.close()
        writer.close()
