"""Links with TLS, to the nodes themselves and through a proxy for each."""

import asyncio
import contextlib
import inspect
import os
import ssl
import subprocess

import pytest
import socketio
from harness import (
    SERVERS,
    TIMEOUT,
    WORKER_KEY,
    Worker,
    running,
    running_cluster,
    until,
)
from starling_worker import Emitter, StarlingError, use_starling


@pytest.fixture(scope="module")
def pem(tmp_path_factory):
    """A key and its certificate, which is valid for `localhost` but not for the addresses that the nodes report."""
    file = tmp_path_factory.mktemp("tls") / "both.pem"
    command = "openssl req -x509 -newkey ed25519 -nodes -keyout - -subj /CN=test -addext subjectAltName=DNS:localhost"
    file.write_bytes(subprocess.run(command.split(), check=True, capture_output=True).stdout)
    return file


@pytest.fixture(scope="module")
def secure(pem):
    with running_cluster(pem.parent, f'[server.admin_tls]\ncert = "{pem}"\nkey = "{pem}"\n') as cluster:
        yield cluster


def https(node, host="localhost"):
    return node.admin.replace("http://127.0.0.1", f"https://{host}")


@pytest.mark.parametrize("kind", ["asyncio", "threading", "gevent"])
async def test_large_events_cross_in_both_directions_on_every_node(secure, pem, clients, monkeypatch, kind):
    monkeypatch.setenv("SSL_CERT_FILE", str(pem))
    sent = [os.urandom(200_000).hex() for _ in range(8)]
    with running(Worker(kind, kind, https(secure.nodes[0]))):
        for node in secure.nodes:
            client = await clients.connect(node.url)
            assert await asyncio.gather(*(client.call("echo", data, timeout=TIMEOUT) for data in sent)) == sent


@pytest.mark.parametrize("server", SERVERS)
async def test_a_failed_handshake_ends_the_start_with_its_remedy(secure, cluster, pem, server):
    trusting = ssl.create_default_context(cafile=pem)
    for url, tls, remedy in [
        (https(secure.nodes[0]), None, "SSL_CERT_FILE"),
        (https(secure.nodes[0], "127.0.0.1"), trusting, "must be valid for the host"),
        (https(cluster.nodes[0]), trusting, "set server.admin_tls"),
        (secure.nodes[0].admin, trusting, "starts with https"),
    ]:
        with pytest.raises((StarlingError, ValueError), match=remedy):
            if inspect.iscoroutine(starting := use_starling(server(), url, key=WORKER_KEY, tls=tls)):
                await starting


async def test_an_emitter_verifies_the_certificate(secure, pem, clients):
    url = https(secure.nodes[0])
    with running(Worker("asyncio", "a", secure.nodes[0].admin)):
        client = await clients.connect(secure.nodes[1].url)
        with pytest.raises(StarlingError, match="SSL_CERT_FILE"):
            Emitter(url, key=WORKER_KEY).emit("n", 1)
        with Emitter(url, key=WORKER_KEY, tls=ssl.create_default_context(cafile=pem)) as emitter:
            emitter.emit("n", 2)
        assert await client.received(1) == [("n", 2)]


async def test_a_node_is_dialed_at_its_admin_url(secure, pem, clients, monkeypatch):
    node, relayed = secure.nodes[2], bytearray()

    async def copy(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while data := await reader.read(1 << 16):
                relayed.extend(data)
                writer.write(data)

    async def relay(reader, writer):
        far = await asyncio.open_connection(*node.admin.removeprefix("http://").split(":"))
        await asyncio.gather(copy(reader, far[1]), copy(far[0], writer))

    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(pem)
    async with await asyncio.start_server(relay, "127.0.0.1", 0, ssl=context) as proxy:
        monkeypatch.setenv("STARLING_SERVER__ADMIN_URL", f"https://localhost:{proxy.sockets[0].getsockname()[1]}")
        node.kill()
        node.start()
        await secure.ready()
        sio, trusting = socketio.AsyncServer(), ssl.create_default_context(cafile=pem)
        sio.on("echo", lambda _, text: text)
        starling = await use_starling(sio, https(secure.nodes[0]), key=WORKER_KEY, tls=trusting)
        try:
            await until(lambda: b"ping_interval_ms" in relayed)
            assert await (await clients.connect(node.url)).call("echo", "by proxy", timeout=TIMEOUT) == "by proxy"
            assert relayed.count(b"by proxy") == 2
        finally:
            await starling.close(0)
