"""The emitter, and workers that fork, or emit and end."""

import asyncio
import http.client
import os
import socket
import subprocess
import sys

import pytest
import socketio
from harness import (
    PACKAGE,
    TIMEOUT,
    WORKER_KEY,
    Worker,
    free_ports,
    linked,
    op,
    running,
    until,
)
from starling_worker import Emitter, StarlingError, use_starling
from starling_worker._adapter.exchange import exchange
from starling_worker._adapter.sender import Sender


@pytest.fixture(scope="module", autouse=True)
def application(cluster):
    with running(Worker("asyncio", "application", cluster.nodes[0].admin)):
        yield


async def test_emitter_has_the_methods_of_a_server_and_keeps_their_order(cluster, urls, clients):
    ann, bob = await clients.connect(urls[1], namespaces=["/", "/other"]), await clients.connect(urls[2])
    with Emitter(url=cluster.nodes[0].admin, key=WORKER_KEY + "\n") as emitter:
        for room in (5, "chat:jobs"):
            emitter.enter_room(ann.id, room)
        emitter.emit("stored", (1, b"x"), to="chat:jobs")
        emitter.emit("list", [1], room=[5, bob.id])
        emitter.emit("other", namespace="/other")
        emitter.leave_room(ann.id, 5)
        emitter.close_room("chat:jobs")
        for nobody in ([5, "chat:jobs"], [], "", 0):
            emitter.emit("missed", to=nobody)
        emitter.send("hello", skip_sid=ann.id)
        emitter.emit("end")
        assert await ann.received(3) == [("stored", 1, b"x"), ("list", [1]), ("end",)]
        assert await bob.received(3) == [("list", [1]), ("message", "hello"), ("end",)]
        assert ann.other_events == [("other",)]
        (page,) = await ann.do(op("history", room="chat:jobs", last=5))
        assert [stored["event"] for stored in page["events"]] == ["stored"]
        emitter.disconnect(bob.id)
        assert await until(lambda: bob.disconnects) == ["server disconnect"]


def test_emitter_raises_the_cause_of_a_failure(cluster):
    url = cluster.nodes[0].admin
    with pytest.raises(StarlingError, match="HTTP 401: .*key"):
        Emitter(url).emit("n")
    with pytest.raises(StarlingError, match="refused"):
        Emitter(f"http://127.0.0.1:{free_ports(1)[0]}", timeout=0.1).emit("n")
    with pytest.raises(ValueError, match="^key must be one line of printable ASCII characters$"):
        Emitter(url, key=f"{WORKER_KEY}\n# a comment")
    with Emitter(url, key=WORKER_KEY.encode()) as emitter:
        with pytest.raises(StarlingError, match="max_payload"):
            emitter.emit("n", bytes(9 << 20))
        with pytest.raises(StarlingError, match="emit from a worker"):
            emitter.emit("n", callback=print)
        with pytest.raises(ValueError, match="not a socket id"):
            emitter.disconnect("lobby")


async def test_a_batch_shares_requests_and_loses_nothing(cluster, urls, clients, monkeypatch):
    client, sizes, send = await clients.connect(urls[1]), [], Sender.send
    monkeypatch.setattr(Sender, "send", lambda self, frames: (sizes.append(len(frames)), send(self, frames)))

    def work(emitter):
        with pytest.raises(ZeroDivisionError), emitter.batch() as batch:
            batch.enter_room(client.id, "batched")
            for n in range(600):
                batch.emit("n", n, to="batched" if n % 100 == 0 else "nobody")
            batch.emit("large", bytes(200_000), to="nobody")
            batch.emit("n", 600, to="batched")
            raise ZeroDivisionError
        batch.emit("n", 700, to="batched")

    with Emitter(cluster.nodes[0].admin, key=WORKER_KEY) as emitter:
        await asyncio.to_thread(work, emitter)
    assert await client.received(8) == [("n", n) for n in range(0, 800, 100)]
    assert [size > 200_000 for size in sizes] == [False, False, True, False, False]


def test_a_failed_batch_raises_an_error_with_the_number_of_affected_operations(cluster):
    emitter = Emitter(cluster.nodes[0].admin)
    with pytest.raises(StarlingError, match="HTTP 401: .*affected: 2"), emitter.batch() as batch:
        batch.emit("n")
        batch.emit("n")
    with emitter.batch() as batch:
        batch.emit("n")
        with pytest.raises(StarlingError, match="affected: 2"):
            batch.emit("n", bytes(200_000))


CHUNKED = b'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nf\r\n{"problems":[]}\r\n0\r\n\r\n'
PLAIN = b'HTTP/1.1 200 OK\r\ncontent-length: 15\r\n\r\n{"problems":[]}'


@pytest.mark.parametrize(
    ("reply", "will_close"),
    [(PLAIN, False), (CHUNKED, False), (PLAIN.replace(b"OK", b"OK\r\nconnection: close"), True)],
)
def test_emitter_reads_a_confirmation_that_a_proxy_has_rewritten(reply, will_close):
    near, far = socket.socketpair()
    with near, far:
        near.settimeout(TIMEOUT)
        for _ in range(2):
            far.sendall(reply)
            assert exchange(near, "/", "", b"frames") == (200, {"problems": []}, will_close)
        far.sendall(reply[:-8])
        far.shutdown(socket.SHUT_WR)
        with pytest.raises(http.client.IncompleteRead):
            exchange(near, "/", "", b"frames")


PRELUDE = """
import asyncio, multiprocessing, os, socketio, sys, time
from starling_worker import Emitter, use_starling
node = {"url": sys.argv[1], "key": os.environ["WORKER_KEY"] + "\\n"}
def send(sio, start, end):
    for n in range(start, end):
        sio.emit("n", n)
def linked(mode):
    sio = socketio.Server(async_mode=mode)
    use_starling(sio, **node)
    return sio
def fork(work):
    if (pid := os.fork()) == 0:
        work()
        os._exit(0)
    os.waitpid(pid, 0)
"""
# Emits from a forked child, and then from its parent. The child sleeps so that it is still alive when the node next
# pings the parent's link.
FORK = "fork(lambda: (send(sio, 0, 25), time.sleep(0.6))); send(sio, 25, 50)"
SCRIPTS = {
    "emitter": PRELUDE + "sio = Emitter(**node); sio.emit('n', to='nobody');" + FORK + "; os._exit(0)",
    "batch": PRELUDE
    + """
with Emitter(**node).batch() as batch:
    send(batch, 25, 40)
    if os.fork() == 0:
        send(batch, 0, 25)
        sys.exit()
    os.wait()
    send(batch, 40, 50)
os._exit(0)
""",
    "threading": PRELUDE + "sio = linked('threading');" + FORK,
    "gevent": "import gevent.monkey; gevent.monkey.patch_all()" + PRELUDE + "sio = linked('gevent');" + FORK,
    "multiprocessing": PRELUDE
    + "multiprocessing.get_context('fork').Process(target=lambda: send(linked('threading'), 0, 50)).start()",
    "asyncio": PRELUDE
    + """
sio = socketio.AsyncServer()
async def send(start, end):
    for n in range(start, end):
        await sio.emit("padding", "x" * 500_000, to="nobody")
        await sio.emit("n", n)
async def main():
    await use_starling(sio, **node)
    fork(lambda: asyncio.run(send(0, 2)))
    await send(2, 50)
asyncio.run(main())
""",
}


@pytest.mark.parametrize("kind", SCRIPTS)
async def test_a_script_that_forks_and_ends_loses_nothing(cluster, urls, clients, kind):
    client = await clients.connect(urls[1])
    command = [sys.executable, "-B", "-Wignore", "-c", SCRIPTS[kind], cluster.nodes[0].admin]
    environment = {**os.environ, "PYTHONPATH": str(PACKAGE / "src"), "WORKER_KEY": WORKER_KEY}
    ended = await asyncio.to_thread(
        subprocess.run, command, env=environment, timeout=TIMEOUT, capture_output=True, text=True
    )
    assert ended.returncode == 0 and "Traceback" not in ended.stderr and "not be sent" not in ended.stderr, ended.stderr
    assert await client.received(50) == [("n", n) for n in range(50)]


async def test_emitter_goes_on_when_its_node_is_killed(cluster, urls, clients):
    client, node = await clients.connect(urls[1]), cluster.nodes[2]
    with Emitter(node.admin, key=WORKER_KEY) as emitter:
        emitter.emit("n", 0)
        node.kill()
        try:
            emitter.emit("n", 1)
        finally:
            node.start()
            await cluster.ready()
    assert await client.received(2) == [("n", 0), ("n", 1)]


async def test_an_async_server_emits_from_another_thread(cluster, urls, clients):
    client, sio = await clients.connect(urls[1]), socketio.AsyncServer()
    async with linked(cluster, sio):
        # In debug mode the loop raises an error if another thread schedules a callback without waking it.
        asyncio.get_running_loop().set_debug(True)
        for n in range(20):
            await asyncio.to_thread(asyncio.run, sio.emit("n", n))
        assert await client.received(20) == [("n", n) for n in range(20)]


def test_an_emit_after_the_end_of_the_event_loop_is_reported_once(cluster, caplog):
    sio = socketio.AsyncServer()
    asyncio.run(use_starling(sio, cluster.nodes[0].admin, key=WORKER_KEY))
    for _ in range(2):
        asyncio.run(sio.emit("n"))
    assert caplog.text.count("the event loop that keeps running") == 1
