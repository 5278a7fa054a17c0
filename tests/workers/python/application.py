"""The application under test, as a process: `application.py KIND NAME ADMIN_URL`, or with a port for a stock server.

Clients control it with the event `do`. It prints `ready` when it has started, and closes at the end of its input.
Each handler is a generator that yields the result of each call, so that one text serves both kinds of server.
"""

import sys

KIND, NAME, PLACE = sys.argv[1:4]
if KIND == "gevent":
    import gevent.monkey

    gevent.monkey.patch_all()

import asyncio
import dataclasses
import inspect
import os
import select

import socketio
from starling_worker import StarlingError, use_starling

OPTIONS = {"namespaces": ["/", "/other"], "cors_allowed_origins": ["http://allowed.test"]}
sio = socketio.AsyncServer(async_mode="aiohttp", **OPTIONS) if KIND == "asyncio" else None
sio = sio or socketio.Server(async_mode=KIND, **OPTIONS)
starling = None
disconnects = {}


def handler(steps):
    def blocking(*args):
        generator, value = steps(*args), None
        try:
            while True:
                value = generator.send(value)
        except StopIteration as end:
            return end.value

    async def awaiting(*args):
        generator = steps(*args)
        try:
            value = next(generator)
            while True:
                try:
                    value = await value if inspect.iscoroutine(value) else value
                except Exception as error:  # noqa: BLE001
                    value = generator.throw(error)
                else:
                    value = generator.send(value)
        except StopIteration as end:
            return end.value

    for namespace in OPTIONS["namespaces"]:
        sio.on(steps.__name__, awaiting if KIND == "asyncio" else blocking, namespace)


def plain(value):
    """Converts dataclasses, and tuples, in which python-socketio does not look for bytes."""
    if dataclasses.is_dataclass(value):
        return {name: plain(each) for name, each in vars(value).items()}
    return [plain(each) for each in value] if isinstance(value, tuple) else value


def perform(operations):
    results = []
    for method, arguments in operations:
        if "args" in arguments:
            arguments["data"] = tuple(arguments.pop("args"))
        if arguments.pop("binary", False):
            arguments["data"] = (arguments["data"], b"x")
        if sid := arguments.pop("report_to", None):
            arguments["callback"] = lambda *args, sid=sid: sio.emit("callback", args, to=sid)
        try:
            target = starling if method in ("join", "history", "remove", "replace", "identify", "count") else sio
            result = yield getattr(target, method)(**arguments)
        except StarlingError as error:
            result = error.code
        results.append(plain(result))
    return results


@handler
def connect(sid, environ, auth):
    auth = auth or {}
    yield from perform(
        [(method, {k: sid if v == "self" else v for k, v in a.items()}) for method, a in auth.get("do", [])]
    )
    if "refuse" in auth:
        raise socketio.exceptions.ConnectionRefusedError(*auth["refuse"])
    return auth.get("accept", True)


@handler
def disconnect(sid, reason):
    disconnects[sid] = [reason, sorted(sio.rooms(sid), key=str)]
    yield sio.emit("left", (sid, reason), to="observers")


@handler
def do(sid, operations):
    return (yield from perform(operations))


@handler
def store(sid, room, size):
    def blocking():
        with starling.stored():
            sio.emit("text", "x" * size, to=room)

    async def awaiting():
        async with starling.stored():
            await sio.emit("text", "x" * size, to=room)

    try:
        yield awaiting() if KIND == "asyncio" else blocking()
    except StarlingError as error:
        return error.code
    return "stored"


@handler
def describe(sid):
    environ = yield sio.get_environ(sid)
    tables = [sio.environ, sio.eio.sockets, sio.manager.rooms["/"][None]]
    return {
        "worker": NAME,
        "environ": {key: value for key, value in environ.items() if isinstance(value, str)},
        "disconnects": disconnects,
        "table_sizes": [len(table) for table in tables],
    }


@handler
def close_transport(sid):
    yield sio.eio.disconnect(sio.manager.eio_sid_from_sid(sid, "/"))


@handler
def fail(sid):
    yield
    raise RuntimeError("a deliberate failure")


@handler
def echo(sid, *args):
    yield
    return args


def wait_for_end_of_input():
    print("ready", flush=True)
    select.select([sys.stdin], [], [])


async def run_asyncio():
    global starling
    if PLACE.isdigit():
        from aiohttp import web

        app = web.Application()
        sio.attach(app)
        runner = web.AppRunner(app)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", int(PLACE)).start()
        await asyncio.to_thread(wait_for_end_of_input)
        os._exit(0)
    starling = await use_starling(
        sio, url=PLACE, key=os.environ["WORKER_KEY"], name=NAME, resume="--resume" in sys.argv
    )
    await asyncio.to_thread(wait_for_end_of_input)
    await starling.close(window=0.1)


if KIND == "asyncio":
    asyncio.run(run_asyncio())
else:
    starling = use_starling(sio, url=PLACE, key=os.environ["WORKER_KEY"], name=NAME, resume="--resume" in sys.argv)
    wait_for_end_of_input()
    starling.close(window=0.1)
