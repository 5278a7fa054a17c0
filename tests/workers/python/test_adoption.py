"""Unusual applications under `starling start`: failed starts, old libraries, wrappers, and what a cluster refuses."""

import asyncio
import os
import secrets
import subprocess
import sys

import pytest
from harness import TIMEOUT, free_ports, until
from instances import instance
from test_unedited import COMMANDS, flags_for
from visitors import VISITOR, check_guard, handshake, ticket, visit

AT_WELCOME = "_handshake.profile:Profiler.note_settings"
# The steps are in the order of the start. Each kind of server also gets its address back after the last one.
FAULTS = [
    ("aiohttp", "_worker"),
    ("gevent", "_http.mounts:route_to"),
    ("uvicorn", "_launch.listeners:give_to_node"),
    ("gevent", "_startup:automatic_options"),
    ("aiohttp", "_adapter.adapter:Adapter.changes"),
    ("eventlet", "_handshake.site:Site.start"),
    ("uvicorn", "_handshake.profile:Profiler.settings"),
    ("gevent", "_link.dialing:Dialing.new_links"),
    ("aiohttp", "_link.dialing:Dialing.new_links"),
    ("eventlet", "_link.dialer:Dialer.connect"),
    *((server, AT_WELCOME) for server in COMMANDS if server != "uvicorn-workers"),
]


def with_fault(server, fault):
    return COMMANDS[server].replace("python", f"python -m faulty {fault}")


def cluster():
    # The next port is the worker port.
    address = f"127.0.0.1:{free_ports(2)[0]}"
    secret = secrets.token_hex(32)
    return {"STARLING_CLUSTER": address, "STARLING_CLUSTER__MESH_LISTEN": address, "STARLING_SECRET": secret}


def pinned(folder, *releases):
    """The start of a command that uses these releases."""
    install = [sys.executable, "-m", "pip", "install", "-q", "--no-deps", "--no-compile", "--target", folder]
    # The other tests run without certificate authorities.
    variables = {name: value for name, value in os.environ.items() if value != os.devnull}
    subprocess.run([*install, *releases], check=True, env=variables)
    return f"PYTHONPATH=$PYTHONPATH:{folder}"


@pytest.mark.parametrize(("server", "fault"), FAULTS)
async def test_failed_start_leaves_a_guarded_stock_server(clients, tmp_path, server, fault):
    with instance(tmp_path, with_fault(server, fault), flags_for(server), SITE_UNEDITED="1") as site:
        await site.prints("as a stock server, because Starling has failed to start in it (RuntimeError('injected'))")
        await site.listens()
        for transport in ("polling", "websocket"):
            assert (await handshake(site.url, transport))[0] == 401
        client = await visit(clients, site.url, ticket(site.folder))
        assert (await client.call("who", timeout=TIMEOUT))["user"] == ["ann", VISITOR]
        await client.disconnect()


async def test_failed_start_is_refused_if_a_flag_needs_a_worker(tmp_path):
    with instance(tmp_path, with_fault("aiohttp", AT_WELCOME), "start --recover", SITE_UNEDITED="1") as site:
        await site.prints("--recover needs a worker")
        await until(lambda: site.process.poll() == 1)


@pytest.mark.parametrize("server", ["uvicorn", "uvicorn-workers"])
async def test_uvicorn_with_http2_is_a_stock_server(tmp_path, server):
    command = f"{pinned(tmp_path / 'zttp', 'zttp==0.0.35')} {COMMANDS[server]} --http zttp --http2"
    with instance(tmp_path, command, SITE_UNEDITED="1") as site:
        await site.prints("as a stock server, because the node does not support Uvicorn's option --http2")
        await site.listens()
        reader, writer = await asyncio.open_connection("127.0.0.1", site.port)
        # The preface and an empty SETTINGS frame. The first frame of a server has the same type.
        writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes.fromhex("000000 04 00 00000000"))
        assert (await asyncio.wait_for(reader.readexactly(9), TIMEOUT))[3] == 4
        writer.close()


async def test_eventlet_0_33_is_a_worker(clients, tmp_path):
    old = pinned(tmp_path / "old", "eventlet==0.33.3", "dnspython==2.3.0", "six==1.17.0")
    with instance(tmp_path, f"{old} {COMMANDS['eventlet']}", SITE_UNEDITED="1") as site:
        await site.links()
        await check_guard(clients, site.url, site.folder, upgrade_has_cookie=False)


@pytest.mark.parametrize(("version", "engine"), [("5.10.0", "4.8.0"), ("5.11.4", "4.12.2")])
async def test_old_python_socketio_is_a_worker_only_on_request(clients, tmp_path, version, engine):
    old = pinned(tmp_path / "old", f"python-socketio=={version}", f"python-engineio=={engine}")
    with instance(tmp_path, f"{old} python -m wrapped plain") as service:
        await service.prints("becomes a worker only if a flag such as --adapter replace")
    with instance(tmp_path, f"{old} python -m wrapped plain", "start --adapter replace") as service:
        await service.links()
        client = await clients.connect(service.url)
        sid = client.get_sid()
        await client.eio.disconnect()
        await service.prints(f"{sid} has left")
        assert "Traceback" not in service.log()


@pytest.mark.parametrize("variant", ["proxy", "gateway"])
async def test_server_inside_a_wrapper_is_a_worker(clients, tmp_path, variant):
    with instance(tmp_path, f"python -m wrapped {variant}") as service:
        await service.links()
        assert await (await clients.connect(service.url)).call("pid", timeout=TIMEOUT)


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        ("python -m wrapped hidden", "does not visibly lead"),
        ("python -m sites wsgiref $PORT", "is not supported"),
        ("PYTHONPATH=${PYTHONPATH#*:} python -m wrapped plain", "the package starling-worker is missing"),
    ],
    ids=["hidden", "unsupported", "unloaded"],
)
async def test_cluster_refuses_a_stock_server_without_waiting_for_a_client(tmp_path, command, reason):
    with instance(tmp_path, command, SITE_UNEDITED="1", **cluster()) as service:
        await until(lambda: service.process.poll() == 1)
        assert "a cluster needs a worker" in service.log() and reason in service.log()


HIDDEN = """
import sys, threading, socketio, werkzeug.serving as serving
mounted = socketio.WSGIApp(socketio.Server(async_mode="threading"), socketio_path="live")
tested = threading.Event()

def health(environ, start):
    start("200 OK", [])
    tested.set()
    return []

threading.Thread(target=serving.make_server("127.0.0.1", int(sys.argv[1]), health).serve_forever, daemon=True).start()
tested.wait()
print("the health server runs")
serving.run_simple("127.0.0.1", int(sys.argv[2]), lambda *request: globals()["mounted"](*request))
"""


@pytest.mark.parametrize(
    ("command", "texts"),
    [
        ("python {script} {health} {port}", ["the health server runs", "does not visibly lead"]),
        ("env -u STARLING_RUN PORT={port} python -m wrapped plain", ["has removed the variables"]),
    ],
    ids=["hidden", "unloaded"],
)
async def test_cluster_finds_a_stock_server_without_the_variable_port(tmp_path, command, texts):
    (script := tmp_path / "hidden.py").write_text(HIDDEN)
    health, port = free_ports(2)
    with instance(tmp_path, command.format(script=script, health=health, port=port), PORT="", **cluster()) as service:
        await until(lambda: service.process.poll() == 1)
        assert all(text in service.log() for text in ["a cluster needs a worker", *texts])


@pytest.mark.parametrize(
    ("name", "packages", "code"),
    [
        (
            "Sanic",
            (
                "sanic==24.12.0 sanic-routing==23.12.0 aiofiles==24.1.0 html5tagger==1.3.0 tracerite==1.1.1 "
                "httptools==0.6.4 websockets==15.0.1"
            ),
            "import sanic; app = sanic.Sanic('a'); io.AsyncServer(async_mode='sanic').attach(app); app.run(port=port)",
        ),
        (
            "uWSGI",
            "pyuwsgi==2.0.30",
            "import pyuwsgi; pyuwsgi.run(['--http-socket', f'127.0.0.1:{port}', '--eval', 'application = wsgi()'])",
        ),
        ("Waitress", "waitress==3.0.2", "import waitress; waitress.serve(wsgi(), host='127.0.0.1', port=port)"),
    ],
    ids=["sanic", "uwsgi", "waitress"],
)
async def test_cluster_refuses_an_unsupported_server_at_its_start(tmp_path, name, packages, code):
    setup = "import builtins, os, socketio as io; port = int(os.environ['PORT'])"
    wsgi = "builtins.wsgi = lambda: io.WSGIApp(io.Server(async_mode='threading'))"
    (script := tmp_path / "unsupported.py").write_text(f"{setup}\n{wsgi}\n{code}\n")
    command = f"{pinned(tmp_path / 'packages', *packages.split())} python {script}"
    with instance(tmp_path, command, **cluster()) as service:
        await service.prints(f"does not support {name}")
        await until(lambda: service.process.poll() == 1)


async def test_only_a_worker_serves_at_the_port_of_the_node(clients, tmp_path):
    (port,) = free_ports(1)
    variables = {"STARLING_SERVER__LISTEN": f"[::]:{port}", "PORT": ""}
    with instance(tmp_path, f"PORT={port} python -m wrapped hidden; exit 1", **variables, **cluster()) as service:
        await until(lambda: service.process.poll() == 1)
        assert "a cluster needs a worker" in service.log() and "Uvicorn running" not in service.log()
    with instance(tmp_path, f"PORT={port} python -m wrapped plain", **variables, **cluster()) as service:
        await service.links()
        assert await (await clients.connect(f"http://127.0.0.1:{port}")).call("pid", timeout=TIMEOUT)


@pytest.mark.parametrize(
    "command",
    [
        "python -m wrapped hidden",
        "python -m gunicorn --reuse-port -b 127.0.0.1:$PORT wsgiref.simple_server:demo_app",
        "python -m http.server -b 127.0.0.1 $PORT",
    ],
    ids=["uvicorn", "gunicorn", "unknown"],
)
async def test_stock_server_does_not_share_the_port_of_the_node(tmp_path, command):
    (port,) = free_ports(1)
    with instance(tmp_path, command, PORT=str(port), STARLING_SERVER__LISTEN=f"[::]:{port}") as service:
        await service.prints("remove server.listen")
        await until(service.process.poll)


async def test_probe_may_listen_at_the_port_of_the_node(clients, tmp_path):
    (port,) = free_ports(1)
    probe = f"import socket, time; socket.create_server(('127.0.0.1', {port})); time.sleep(1.5)"
    command = f'python -c "{probe}" && python -m wrapped plain'
    with instance(tmp_path, command, PORT=str(port), STARLING_SERVER__LISTEN=f"[::]:{port}") as service:
        await service.prints("found python-socketio")
        assert await (await clients.connect(f"http://127.0.0.1:{port}")).call("pid", timeout=TIMEOUT)


async def test_read_of_the_local_rooms_is_reported(clients, tmp_path):
    with instance(tmp_path, "python -m wrapped plain", **cluster()) as service:
        await service.links()
        await (await clients.connect(service.url)).disconnect()
        await service.prints("has left")
        await service.command("status")
        assert "manager.rooms" not in service.log()
        assert await (await clients.connect(service.url)).call("members", timeout=TIMEOUT) == 1
        await service.prints("the application reads manager.rooms")


OLD_WERKZEUG = """
import os, socketio, werkzeug.serving
app = socketio.WSGIApp(socketio.Server(async_mode="threading"))
werkzeug.serving.run_simple("127.0.0.1", int(os.environ["PORT"]), app, use_reloader=True, threaded=True)
"""


@pytest.mark.parametrize(
    ("release", "command", "reason"),
    [
        ("uvicorn==0.20.0", "python -m wrapped plain", "it has Uvicorn 0.20.0, and a worker needs 0.21"),
        ("werkzeug==2.1.2", "python {script}", "it has Werkzeug 2.1.2, and a worker needs 2.2.3"),
    ],
)
async def test_outdated_http_server_stays_stock_and_the_log_gives_the_reason(tmp_path, release, command, reason):
    (script := tmp_path / "old.py").write_text(OLD_WERKZEUG)
    with instance(tmp_path, f"{pinned(tmp_path / 'old', release)} {command.format(script=script)}") as service:
        await service.prints(f"serves as a stock server, because {reason}")
        await service.listens()
        assert (await handshake(service.url, "polling"))[0] == 200
