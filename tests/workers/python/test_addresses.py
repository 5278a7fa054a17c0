"""Several addresses in `url`, several addresses of one name, and the defaults in the environment."""

import http.server
import socket
import threading
from urllib.parse import urlsplit

import pytest
from harness import SERVERS, TIMEOUT, WORKER_KEY, free_ports, run
from starling_worker import Emitter, StarlingError, use_starling
from starling_worker._base.options import Options, parse_seeds
from starling_worker._handshake.application import Application
from starling_worker._handshake.profile import Profiler
from starling_worker._handshake.site import Site


def dead_url():
    return f"http://127.0.0.1:{free_ports(1)[0]}"


async def emit_from_both(clients, urls, create, url):
    """Starts a worker and a job with this `url`. A client must receive the job's event."""
    starling = await run(use_starling, create(), url, timeout=TIMEOUT, serve_clients=True)
    try:
        client = await clients.connect(urls[2])
        with Emitter(url) as emitter:
            await run(emitter.emit, "job")
        assert await client.received(1) == [("job",)]
    finally:
        await run(starling.close, 0)


@pytest.fixture(autouse=True)
def key(monkeypatch):
    monkeypatch.setenv("STARLING_KEY", WORKER_KEY)


@pytest.mark.parametrize("create", SERVERS)
async def test_one_live_address_is_enough(cluster, urls, clients, monkeypatch, create):
    """The second address is a client port, which refuses for good. The last two lead to one node."""
    admin = cluster.nodes[1].admin
    listed = [dead_url(), urls[0], admin, admin.replace("127.0.0.1", "localhost")]
    monkeypatch.setenv("STARLING_URL", ", ".join(listed))
    await emit_from_both(clients, urls, create, None if create is SERVERS[0] else listed)


@pytest.mark.parametrize("create", SERVERS)
async def test_name_whose_first_address_accepts_but_does_not_serve(cluster, urls, clients, monkeypatch, create):
    class Starting(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_error(503)

        do_POST = do_GET

    port, resolve = urlsplit(cluster.nodes[0].admin).port, socket.getaddrinfo

    def two_addresses(host, *args, **options):
        hosts = ["127.0.0.2", "127.0.0.1"] if host == "nodes.test" else [host]
        return [found for each in hosts for found in resolve(each, *args, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", two_addresses)
    with http.server.HTTPServer(("127.0.0.2", port), Starting) as starting:
        threading.Thread(target=starting.serve_forever, args=[0.05], daemon=True).start()
        try:
            await emit_from_both(clients, urls, create, f"http://nodes.test:{port}")
        finally:
            starting.shutdown()


def test_failure_names_every_address():
    listed = [dead_url(), dead_url()]
    each = ".*".join(url.removeprefix("http://") for url in listed)
    with pytest.raises(StarlingError, match=each):
        use_starling(SERVERS[1](), listed, timeout=0.1)
    with pytest.raises(StarlingError, match=each):
        Emitter(listed, timeout=0.5).emit("lost")


@pytest.mark.parametrize("url", [None, "", [], "http://a,https://b", ["http://a", "b"]])
def test_invalid_urls(url):
    with pytest.raises(ValueError, match="url"):
        Emitter(url)


def test_http_port_is_checked_and_sent(monkeypatch):
    monkeypatch.setenv("STARLING_HTTP_PORT", "http")
    with pytest.raises(ValueError, match="STARLING_HTTP_PORT must be a port"):
        use_starling(SERVERS[1](), dead_url())
    with pytest.raises(ValueError, match="http_port must be a port"):
        use_starling(SERVERS[1](), dead_url(), http_port=0)
    options = Options(parse_seeds(dead_url()), None, "test", False, 1, {}, http_port=8000)
    application = Application.inspect(SERVERS[1]())
    assert Profiler(application, options, Site(application, options), lambda: False).profile()["http_port"] == 8000
