"""Real nodes, worker processes and stock clients for the tests. The node's binary is `STARLING_BIN`."""

import asyncio
import contextlib
import inspect
import json
import os
import secrets
import select
import subprocess
import sys
import threading
import time
import urllib.request
from functools import partial
from pathlib import Path

import socketio
from aiohttp import web
from ports import free_ports
from starling_worker import use_starling

TIMEOUT = 90
TESTS = Path(__file__).parent
PACKAGE = TESTS.parents[2] / "worker/python"
WORKER_KEY = secrets.token_hex(32)
ADMIN_KEY = secrets.token_hex(32)
SERVERS = [socketio.AsyncServer, partial(socketio.Server, async_mode="threading")]

CONFIG = """
[server]
allowed_origins = ["*"]

[limits]
bytes_per_second = "0B"

[workers]
enabled = true
history = ["chat:*"]
{workers}

[[admin.keys]]
role = "worker"
key_file = "worker.key"

[[admin.keys]]
role = "admin"
key_file = "admin.key"
"""


async def until(condition):
    """Returns the first true result of a function or coroutine function."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        result = condition()
        if result := await result if asyncio.iscoroutine(result) else result:
            return result
        assert time.monotonic() < deadline, "the condition did not become true"
        await asyncio.sleep(0.01)


async def run(function, *args, **options):
    """Calls a blocking function or a coroutine function."""
    result = await asyncio.to_thread(function, *args, **options)
    return await asyncio.wait_for(result, TIMEOUT) if inspect.iscoroutine(result) else result


class Node:
    def __init__(self, folder, name, ports, seeds):
        self.url, self.admin = (f"http://127.0.0.1:{port}" for port in ports[:2])
        self._folder, self._log = folder, folder / f"{name}.log"
        self._command = [os.path.abspath(os.environ["STARLING_BIN"]), "serve", "--config", "starling.toml"]
        self._command += ["--node", name, "--data-dir", name]
        self._command += ["--cluster-key-file", "cluster.key"] if len(seeds) > 1 else []
        for flag, port in zip(["--listen", "--admin-listen", "--mesh-listen"], ports, strict=True):
            self._command += [flag, f"127.0.0.1:{port}"]
        self._command += [f"--seed=127.0.0.1:{seed}" for seed in seeds if seed != ports[2]]
        self.start()

    def start(self):
        with self._log.open("ab") as log:
            self.process = subprocess.Popen(self._command, cwd=self._folder, stdout=log, stderr=log)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def get(self, path):
        assert self.process.poll() is None, self._log.read_text()
        request = urllib.request.Request(self.admin + path, headers={"Authorization": f"Bearer {ADMIN_KEY}"})
        with contextlib.suppress(OSError), urllib.request.urlopen(request, timeout=TIMEOUT) as response:
            return json.load(response)

    def worker_names(self):
        return {worker["name"] for node in self.get("/api/workers")["nodes"] for worker in node["workers"]}

    def sees(self, count):
        cluster = self.get("/readyz") and self.get("/api/cluster")
        return (
            cluster
            and sum(member["state"] == "alive" and member["slots"] > 0 for member in cluster["members"]) == count
            and sum(link["state"] == "up" for link in cluster["links"]) == count - 1
        )


class Cluster:
    def __init__(self, folder, settings="", workers="", size=3):
        (folder / "starling.toml").write_text(CONFIG.format(workers=workers) + settings)
        for name, key in {"cluster": secrets.token_hex(32), "worker": WORKER_KEY, "admin": ADMIN_KEY}.items():
            (folder / f"{name}.key").touch(0o600)
            (folder / f"{name}.key").write_text(key)
        ports = free_ports(3 * size)
        self.nodes = [Node(folder, f"gw-{n}", ports[3 * n : 3 * n + 3], ports[2::3]) for n in range(size)]

    async def ready(self):
        await until(lambda: all(node.sees(len(self.nodes)) for node in self.nodes))

    async def healed(self):
        """Waits until the cluster can lose a node, as after an earlier test that stopped one."""
        await until(lambda: all((node.get("/api/cluster") or {}).get("safe_to_lose_one") for node in self.nodes))


@contextlib.contextmanager
def running_cluster(folder, settings="", workers=""):
    """`workers` has further keys for that table."""
    cluster = Cluster(folder, settings, workers)
    try:
        asyncio.run(cluster.ready())
        yield cluster
    finally:
        for node in cluster.nodes:
            node.kill()


class Worker:
    """A process of `application.py`. With `python`, it uses the package that is installed for that interpreter."""

    def __init__(self, kind, name, place, python=None, resume=False):
        environment = {**os.environ, "WORKER_KEY": WORKER_KEY, "PYTHONPATH": "" if python else str(PACKAGE / "src")}
        command = [python or sys.executable, "-B", TESTS / "application.py", kind, name, str(place)]
        command += ["--resume"] if resume else []
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment)

    def wait_until_ready(self):
        assert select.select([self.process.stdout], [], [], TIMEOUT)[0], "the worker did not start"
        assert self.process.stdout.readline() == b"ready\n"

    def stop(self):
        """Closes the worker gracefully and returns its exit code."""
        self.process.stdin.close()
        try:
            return self.process.wait(TIMEOUT)
        finally:
            self.process.kill()
            self.process.stdout.close()


@contextlib.contextmanager
def running(*workers):
    with contextlib.ExitStack() as stack:
        for worker in workers:
            stack.callback(worker.stop)
            stack.callback(worker.process.stdin.close)
        for worker in workers:
            worker.wait_until_ready()
        yield workers


@contextlib.asynccontextmanager
async def linked(cluster, sio, **options):
    """Runs a worker in this process. An async server starts in this task, so it serves from the block's first await."""
    is_async = isinstance(sio, socketio.AsyncServer)

    async def call(function, *args, **options):
        async with asyncio.timeout(TIMEOUT):
            return await (function(*args, **options) if is_async else asyncio.to_thread(function, *args, **options))

    starling = await call(use_starling, sio, cluster.nodes[0].admin, key=WORKER_KEY, **options)
    if not isinstance(sio, socketio.Server | socketio.AsyncServer):
        # Flask-SocketIO mounts itself, so the worker expects an HTTP server. Calling `wait` declares that none will
        # start.
        threading.Thread(target=starling.wait, daemon=True).start()
    try:
        yield starling
    finally:
        await call(starling.close, 0)


@contextlib.contextmanager
def redis_server():
    """Yields its URL."""
    (port,) = free_ports(1)
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        try:
            assert any(b"Ready to accept" in line for line in process.stdout), "Redis did not start"
            yield f"redis://127.0.0.1:{port}"
        finally:
            process.kill()


@contextlib.asynccontextmanager
async def served(sio, clients):
    """Runs a stock server, and yields its URL."""
    app, (port,) = web.Application(), free_ports(1)
    sio.attach(app)
    runner = web.AppRunner(app, shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", port).start()
    try:
        yield f"http://127.0.0.1:{port}"
    finally:
        await clients.close()
        await runner.cleanup()


class Client(socketio.AsyncClient):
    """Records every event, and acknowledges it with its arguments."""

    def __init__(self, reconnection):
        super().__init__(reconnection=reconnection, reconnection_delay=0.1, randomization_factor=0, handle_sigint=False)
        self.events, self.other_events, self.refusals, self.disconnects = [], [], [], []
        self.on("*", lambda *event: self.events.append(event) or event[1:])
        self.on("*", lambda *event: self.other_events.append(event), "/other")
        self.on("connect_error", self.refusals.append)
        self.on("disconnect", self.disconnects.append)

    @property
    def id(self):
        return self.get_sid()

    async def do(self, *operations):
        """Calls methods of the server in one handler, and returns their results."""
        return await self.call("do", [list(each) for each in operations], timeout=TIMEOUT)

    async def describe(self):
        return await self.call("describe", timeout=TIMEOUT)

    async def received(self, count):
        await until(lambda: len(self.events) >= count)
        return self.events


class RecoveringClient(Client):
    """Sends `pid` and `offset` as the JavaScript client does, and removes the token from each event."""

    def __init__(self, reconnection):
        super().__init__(reconnection)
        self.recovery, self.connects = {}, []
        self.on("*", self._record)

    def _record(self, *event):
        self.recovery["offset"] = event[-1]
        self.events.append(event[:-1])

    async def _handle_connect(self, namespace, data):
        self.connects.append("recovered" if data.get("pid", "") == self.recovery.get("pid") else "new")
        self.recovery["pid"] = data.get("pid")
        await super()._handle_connect(namespace, data)

    async def open(self, url, auth=None, **options):
        options = {"transports": ["websocket"], "namespaces": ["/"], "wait_timeout": TIMEOUT, **options}
        await self.connect(url, auth=lambda: {**self.recovery, **(auth or {})}, **options)
        return self

    async def lose_network(self):
        """Ends the transport without a DISCONNECT packet."""
        self.eio.ws._response.connection.transport.abort()
        await until(lambda: self.eio.state == "disconnected")


class Clients:
    """Creates the clients of one test and closes them."""

    def __init__(self):
        self._all = []

    def create(self, reconnection=False, kind=Client):
        self._all.append(kind(reconnection))
        return self._all[-1]

    async def connect(self, url, worker=None, reconnection=False, **options):
        """A node chooses the worker with the fewest connections, so further clients reach the wanted worker."""
        options = {"transports": ["websocket"], "namespaces": ["/"], "wait_timeout": TIMEOUT, **options}
        for _ in range(20):
            client = self.create(reconnection)
            await client.connect(url, **options)
            if worker is None or (await client.describe())["worker"] == worker:
                return client
        raise AssertionError(f"no connection was assigned to worker {worker}")

    async def attempt(self, url, **options):
        """Returns a client without waiting for the server's verdict."""
        client = self.create()
        await client.connect(url, transports=["websocket"], namespaces=["/"], wait=False, **options)
        return client

    async def close(self):
        for client in self._all:
            await client.shutdown()
            if client.eio.http:
                await client.eio.http.close()


def op(method, **arguments):
    return method, arguments
