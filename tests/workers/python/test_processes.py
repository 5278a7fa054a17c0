"""Workers under Uvicorn and Gunicorn, in scripts and across `fork`, and the readiness probe."""

import asyncio
import contextlib
import http.client
import os
import signal
import subprocess
import sys

import pytest
import socketio
from harness import PACKAGE, TESTS, TIMEOUT, WORKER_KEY, free_ports, until
from starling_worker import use_starling

UVICORN = "uvicorn --factory supervised:asgi --port {port}"
# By default Uvicorn abandons a reload if a new process needs more than 5 s to start.
UVICORN_WORKERS = f"{UVICORN} --workers 2 --timeout-worker-healthcheck {TIMEOUT}"
GUNICORN = "gunicorn -c supervised.py --no-control-socket --bind 127.0.0.1:{port}"
THREADS = f"{GUNICORN} --threads 2 supervised:wsgi('threading')"
GEVENT = f"{GUNICORN} -k gevent supervised:wsgi('gevent')"


def environment(url, **more):
    paths = {"PYTHONPATH": str(PACKAGE / "src"), "PYTHONDONTWRITEBYTECODE": "1"}
    return {**os.environ, **paths, "STARLING_URL": url, "WORKER_KEY": WORKER_KEY, **more}


def probe(port):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)
    with contextlib.suppress(OSError), contextlib.closing(connection):
        connection.request("GET", "/any")
        return connection.getresponse().status


@contextlib.contextmanager
def supervised(command, url, stderr=None):
    port, ready_port = free_ports(2)
    process = subprocess.Popen(
        [sys.executable, "-m", *command.format(port=port).split()],
        cwd=TESTS,
        env=environment(url, STARLING_READY_PORT=str(ready_port)),
        stderr=stderr,
        start_new_session=True,
    )
    try:
        yield process, ready_port
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@pytest.mark.parametrize(
    ("command", "reloads"),
    [(UVICORN, False), (UVICORN_WORKERS, True), (THREADS, True), (GEVENT, True)],
    ids=["uvicorn", "uvicorn-workers", "gunicorn-threads", "gunicorn-gevent"],
)
async def test_signals_lose_no_client_and_no_event(cluster, urls, clients, command, reloads):
    replies, url = [], cluster.nodes[0].admin

    async def count_forever():
        while True:
            replies.append(await client.call("count", timeout=TIMEOUT))

    async def served_by_a_new_process():
        known = {pid for _, pid in replies}
        await until(lambda: replies and replies[-1][1] not in known)

    async def stop(process, number):
        left = len(client.events)
        process.send_signal(number)
        assert await asyncio.to_thread(process.wait, TIMEOUT) in (0, -number)
        await client.received(left + 1)

    with supervised(command, url) as (process, ready_port):
        await until(lambda: probe(ready_port) == 200)
        client = await clients.connect(urls[1])
        counting = asyncio.create_task(count_forever())
        await served_by_a_new_process()
        await stop(process, signal.SIGINT)
    with supervised(command, url) as (process, _):
        await served_by_a_new_process()
        if reloads:
            process.send_signal(signal.SIGHUP)
            await served_by_a_new_process()
        await stop(process, signal.SIGTERM)
    assert counting.cancel()
    assert [count for count, _ in replies] == list(range(1, len(replies) + 1))
    assert set(client.events) == {("left", "server shutting down")} and client.disconnects == []


@pytest.mark.parametrize("command", [UVICORN, THREADS], ids=["uvicorn", "gunicorn"])
async def test_worker_that_waits_for_a_node_is_unready_and_can_be_stopped(command, tmp_path):
    address, log = f"127.0.0.1:{free_ports(1)[0]}", tmp_path / "log"
    with log.open("w") as stderr, supervised(command, f"http://{address}", stderr) as (process, ready_port):
        await until(lambda: f"Waiting for a node: cannot link to {address}" in log.read_text())
        assert probe(ready_port) == 503
        process.terminate()
        assert process.wait(TIMEOUT) in (0, -signal.SIGTERM)
    assert "Traceback" not in log.read_text()


async def test_workers_share_the_readiness_port(cluster, urls, clients, monkeypatch):
    (port,) = free_ports(1)
    monkeypatch.setenv("STARLING_READY_PORT", str(port))
    first = await use_starling(socketio.AsyncServer(), url=cluster.nodes[0].admin, key=WORKER_KEY)
    await until(lambda: probe(port) == 200)
    second = await use_starling(socketio.AsyncServer(), url=cluster.nodes[0].admin, key=WORKER_KEY)
    closing = asyncio.create_task(first.close(window=0))
    await asyncio.sleep(0)
    assert probe(port) == 503
    await closing
    await until(lambda: probe(port) == 200)
    await second.close(window=0)
    await until(lambda: probe(port) is None)


WAITING = """
import os, signal, socketio, threading
from starling_worker import use_starling
sio = socketio.Server(async_mode="threading")
starling = use_starling(sio, url=os.environ["STARLING_URL"], key=os.environ["WORKER_KEY"])
signal.signal(signal.SIGTERM, lambda *_: starling.close())
threading.Timer(0.1, signal.raise_signal, [signal.SIGTERM]).start()
starling.wait()
"""


def test_signal_that_arrives_on_another_thread_interrupts_wait(cluster):
    assert (
        subprocess.call([sys.executable, "-c", WAITING], env=environment(cluster.nodes[0].admin), timeout=TIMEOUT) == 0
    )
