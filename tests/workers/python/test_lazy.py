"""In a cluster, a Socket.IO server that appears after its HTTP server listens, or behind one without hooks."""

import contextlib

import aiohttp
import pytest
from harness import TIMEOUT, free_ports, until
from instances import instance
from test_adoption import cluster, pinned
from test_unedited import BOUND
from visitors import VISITOR, get, handshake, visit

UVICORN = "MODE=asgi python -m uvicorn lazy:asgi --port $PORT"
GUNICORN = f"MODE=threading {BOUND} --threads 4 lazy:wsgi"
WERKZEUG = "MODE=threading python -m lazy werkzeug $PORT"
FORWARDS = "forwarding pages"


async def page(url):
    with contextlib.suppress(aiohttp.ClientError):
        return (await get(url))[::2]


async def first_member(clients, site, build_at):
    await site.listens()
    assert await page(site.url) == (200, VISITOR)
    if build_at == "task":
        (site.folder / "build").touch()
        await site.prints("found python-socketio")
    elif build_at == "user=ann":
        assert (await handshake(site.url, "polling", build_at))[0] == 400
    assert await page(f"{site.url}/attach") == (200, VISITOR)
    member = await visit(clients, site.url, "user=ann")
    await member.call("shout", "joined", timeout=TIMEOUT)
    for transport in ("polling", "websocket"):
        assert (await handshake(site.url, transport, "user=eve"))[::2] == (403, VISITOR)
    assert await page(site.url) == (200, VISITOR)
    assert "found python-socketio" in site.log() and "Traceback" not in site.log()
    return member


@pytest.mark.parametrize("build_at", ["/socket.io/", "/attach", "user=ann", "task"])
async def test_wsgi_and_asgi_instances_share_a_room(clients, tmp_path, build_at):
    one, two = cluster(), cluster()
    both = f"{one['STARLING_CLUSTER']},{two['STARLING_CLUSTER']}"
    shared = {"STARLING_CLUSTER": both, "STARLING_SECRET": one["STARLING_SECRET"], "BUILD_AT": build_at}
    with instance(tmp_path, GUNICORN, **one | shared) as wsgi, instance(tmp_path, UVICORN, **two | shared) as asgi:
        members = [await first_member(clients, site, build_at) for site in (wsgi, asgi)]
        for number, member in enumerate(members):
            await member.emit("shout", number)
        await until(lambda: all(("shouted", number) in each.events for each in members for number in (0, 1)))


@pytest.mark.parametrize(
    ("command", "build_at"),
    [
        (f"env -u PORT {WERKZEUG}", "/attach"),
        (f"EDITED=1 {WERKZEUG}", "/socket.io/"),
        ("MODE=eventlet python -m lazy eventlet $PORT", "/attach"),
        (f"MODE=gevent {BOUND} -k gevent -w 2 lazy:wsgi", "task"),
        (f"{UVICORN} --workers 2 --timeout-worker-healthcheck {TIMEOUT}", "task"),
    ],
    ids=["without-port", "edited", "eventlet", "gevent-workers", "uvicorn-workers"],
)
async def test_other_forms_become_workers(clients, tmp_path, command, build_at):
    with instance(tmp_path, command, BUILD_AT=build_at, **cluster()) as site:
        if "eventlet" in command:
            # Eventlet opens the port itself, before the node takes it.
            await site.prints(FORWARDS)
        await first_member(clients, site, build_at)


@pytest.mark.parametrize("build_at", ["/attach", "user=ann"])
async def test_instance_at_the_port_of_the_node_restarts(clients, tmp_path, build_at):
    (port,) = free_ports(1)
    named = {"PORT": str(port), "STARLING_SERVER__LISTEN": f"127.0.0.1:{port}", "STARLING_SERVER__HEALTH_PATH": "/up"}
    with instance(tmp_path, UVICORN, BUILD_AT=build_at, **named, **cluster()) as site:
        site.port, site.url = port, f"http://127.0.0.1:{port}"
        await site.prints(FORWARDS)

        async def is_ready():
            return (await get(f"{site.url}/up"))[0] == 200

        await until(is_ready)
        await (await first_member(clients, site, build_at)).disconnect()
        await site.command("restart")
        await first_member(clients, site, build_at)


async def test_single_instance_stays_a_stock_server(clients, tmp_path):
    with instance(tmp_path, WERKZEUG, BUILD_AT="/socket.io/") as site:
        await site.listens()
        await visit(clients, site.url, "user=ann", "polling")
        await site.prints("serves as a stock server")
        assert FORWARDS not in site.log()


async def test_lazy_server_that_cannot_be_a_worker_passes_no_probe(tmp_path):
    with instance(tmp_path, UVICORN, BUILD_AT="/socket.io/", OWN_IDS="1", **cluster()) as site:
        while site.process.poll() is None:
            assert await page(site.url) != (200, VISITOR)
        assert "its own AsyncServer.generate_id" in site.log()


HEALTH_FIRST = """
import asyncio, os, runpy, subprocess, sys, threading
from aiohttp import web

async def health(request):
    return web.Response(text=request.remote)

async def begin(request):
    os.environ["PORT"], sys.argv[1:] = "{port}", ["plain"]
    {start}
    return web.Response()

app = web.Application()
app.add_routes([web.get("/", health), web.get("/begin", begin)])
web.run_app(app, host="127.0.0.1", port=int(os.environ["PORT"]))
"""


@pytest.mark.parametrize(
    ("before", "start"),
    [
        ("", "threading.Thread(target=runpy.run_module, args=['wrapped']).start()"),
        ("", "subprocess.Popen([sys.executable, '-m', 'wrapped', 'plain'])"),
        ("sleep 600 &", "subprocess.Popen([sys.executable, '-m', 'wrapped', 'plain'])"),
    ],
    ids=["thread", "child", "beside-another-program"],
)
async def test_health_server_on_port_serves_beside_a_later_worker(clients, tmp_path, before, start):
    (port,) = free_ports(1)
    (script := tmp_path / "health.py").write_text(HEALTH_FIRST.format(port=port, start=start))
    with instance(tmp_path, f"{before} python {script}", **cluster()) as site:
        await site.listens()
        await get(f"{site.url}/begin")
        await site.prints("found python-socketio")
        assert await (await clients.connect(f"http://127.0.0.1:{port}")).call("pid", timeout=TIMEOUT)
        await site.listens()
        assert await page(site.url) == (200, VISITOR)
        assert (FORWARDS in site.log()) == (not before)


TORNADO = """
import os, socketio, tornado.ioloop, tornado.web as web

class Health(web.RequestHandler):
    def get(self):
        self.write(self.request.remote_ip)

web.Application([("/", Health)]).listen(int(os.environ["PORT"]), "127.0.0.1")
sio = socketio.AsyncServer(async_mode="tornado")
sio.on("pid", lambda _: os.getpid())
web.Application([("/socket.io/", socketio.get_tornado_handler(sio))]).listen({port}, "127.0.0.1")
tornado.ioloop.IOLoop.current().start()
"""


async def test_health_server_gets_its_port_back_before_its_loop_runs(clients, tmp_path):
    (port,) = free_ports(1)
    (script := tmp_path / "health.py").write_text(TORNADO.format(port=port))
    with instance(tmp_path, f"python {script}", **cluster()) as site:
        await site.links()
        assert await (await clients.connect(f"http://127.0.0.1:{port}")).call("pid", timeout=TIMEOUT)
        assert await page(site.url) == (200, VISITOR)


async def test_health_server_does_not_share_the_port_of_the_node(tmp_path):
    port, health = free_ports(2)
    (script := tmp_path / "health.py").write_text(TORNADO.format(port=port))
    named = {"PORT": str(health), "STARLING_SERVER__LISTEN": f"[::]:{health}"}
    with instance(tmp_path, f"python {script}", **named, **cluster()) as site:
        await site.prints("remove server.listen")
        await until(site.process.poll)


CHEROOT = """
import cheroot.wsgi, sites
server = cheroot.wsgi.Server(address, sites.wsgi())
server.prepare()
print("it has listened", flush=True)
server.serve()
"""
OWN_SERVER = """
import socketio, socketserver, wsgiref.simple_server
server = socketserver.TCPServer(address, wsgiref.simple_server.WSGIRequestHandler, False)
app = socketio.WSGIApp(socketio.Server(async_mode="threading"), socketio_path="live")
server.base_environ, server.get_app = {}, lambda: app
server.server_bind()
server.server_activate()
server.serve_forever()
"""
LAZY = "import lazy, wsgiref.simple_server as http; http.make_server(*address, lazy.wsgi).serve_forever()"


@pytest.mark.parametrize(
    ("code", "packages"),
    [(CHEROOT, "cheroot==10.0.1 jaraco.functools==4.1.0 more-itertools==10.5.0"), (OWN_SERVER, ""), (LAZY, "")],
    ids=["guarded-cheroot", "own-server", "lazy-wsgiref"],
)
async def test_server_without_hooks_is_refused_without_a_client(tmp_path, code, packages):
    (script := tmp_path / "other.py").write_text(f"import os; address = '127.0.0.1', int(os.environ['PORT'])\n{code}")
    path = pinned(tmp_path / "packages", *packages.split()) if packages else ""
    variables = {"SITE_UNEDITED": "1", "MODE": "threading", "BUILD_AT": "/socket.io/"}
    with instance(tmp_path, f"{path} python {script}", **variables, **cluster()) as site:
        await until(lambda: site.process.poll() == 1)
        assert "its HTTP server is not supported" in site.log() and "it has listened" not in site.log()
