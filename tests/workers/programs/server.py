"""The twin of server.mjs. Its startup hook makes the calls of `atBoot`, and starts a task for those of `atListening`."""

import asyncio
import enum
import functools
import json
import os
import time
from pathlib import Path
from typing import Any

import socketio
import uvicorn

Json = dict[str, Any]

STREAM_SECONDS = 0.01
Level = enum.IntEnum("Level", ["LOW", "HIGH"])
SPECIAL = {"bytes": bytes.fromhex, "long": lambda length: "x" * length, "enum": Level, "float": float}
CONTROL = "/control"

url = os.environ.get("REDIS_URL")
# After a timeout on a busy machine, the manager would reconnect and miss messages.
patience = {"socket_timeout": None, "socket_connect_timeout": None}
manager = socketio.AsyncRedisManager(url, redis_options=patience) if url else None
sio = socketio.AsyncServer(async_mode="asgi", client_manager=manager)
stream_ended = asyncio.Event()
tasks: list[asyncio.Task[Json]] = []


def revive(value: Any) -> Any:
    if isinstance(value, dict):
        return SPECIAL[value["$"]](value["is"]) if "$" in value else {key: revive(item) for key, item in value.items()}
    return [*map(revive, value)] if isinstance(value, list) else value


class Job:
    """Emits as a process without clients does."""

    @functools.cached_property
    def emitter(self) -> Any:
        if url:
            return socketio.RedisManager(url, write_only=True, redis_options=patience)
        from starling_worker import Emitter

        return Emitter()

    async def emit(self, *args: object, **options: object) -> None:
        await asyncio.to_thread(self.emitter.emit, *args, **options)


job = Job()


def one_or_list(items: list[object]) -> object:
    return items[0] if len(items) == 1 else items or None


async def call(sender: Any, namespace: str, op: str, **fields: Any) -> object:
    if op == "call":
        return await sender.call(fields["event"], tuple(fields["args"]), to=fields["sid"], namespace=namespace)
    if op == "needless":
        op = "enter_room" if fields["room"] in sender.rooms(fields["sid"], namespace) else "leave_room"
    if op == "emit":
        event, data = fields.pop("event"), tuple(fields.pop("args"))
        to, skipped = one_or_list(fields.pop("to")), one_or_list(fields.pop("skip", []))
        return await sender.emit(event, data, to=to, skip_sid=skipped, namespace=namespace, **fields)
    return await getattr(sender, op)(namespace=namespace, **fields)


async def perform(sender: object, namespace: str, operations: list[Json]) -> list[object]:
    results = []
    for operation in revive(operations):
        try:
            results.append(await call(sender, namespace, **operation))
        except Exception as error:  # noqa: BLE001
            results.append({"error": repr(error)})
    return results


async def barrier(sender: Any, number: int, namespace: str = "/") -> None:
    for name in (namespace, CONTROL):
        await sender.emit("barrier", number, namespace=name)


def label(room: object) -> str:
    """A room's name as JSON. 7 and 7.0 get the same label, because a dict keeps whichever key came first."""
    return json.dumps(float(room) if isinstance(room, int) else room)


def block(gate: Path) -> None:
    """Blocks the process, so that it reads no input, until the test deletes the folder `gate`."""
    (gate / "blocked").touch()
    while gate.exists():
        time.sleep(0.005)


def serve(namespace: str) -> None:
    @sio.event(namespace=namespace)
    async def connect(sid: str, environ: Json, auth: Json) -> None:
        for room in revive(auth["rooms"]):
            await sio.enter_room(sid, room, namespace)

    @sio.event(namespace=namespace)
    def rooms(sid: str) -> list[str]:
        return [label(room) for room in sio.rooms(sid, namespace)]

    @sio.event(namespace=namespace)
    async def disconnect(sid: str, reason: str) -> None:
        await sio.emit("left", (sid, {"reason": reason, "rooms": rooms(sid)}), namespace=CONTROL, ignore_queue=True)


@sio.on("slot", namespace=CONTROL)
def on_slot(sid: str) -> str:
    return os.environ["SLOT"]


@sio.on("barrier", namespace=CONTROL)
async def on_barrier(sid: str, number: int) -> None:
    await barrier(sio, number)


@sio.on("act", namespace=CONTROL)
async def on_act(sid: str, request: Json) -> list[object]:
    if "gate" in request:
        block(Path(request["gate"]))
    results = await perform(sio, request["namespace"], request["operations"])
    await barrier(sio, request["number"], request["namespace"])
    return results


@sio.on("job", namespace=CONTROL)
async def on_job(sid: str, request: Json) -> list[object]:
    results = await perform(job, request["namespace"], request["operations"])
    await barrier(job, request["number"], request["namespace"])
    return results


@sio.on("started", namespace=CONTROL)
async def on_started(sid: str, request: Json) -> Json:
    stream_ended.set()
    outcome = await tasks[0]
    await barrier(sio, request["number"], request["namespace"])
    return outcome


async def consume(startup: Json, results: list[object]) -> Json:
    results += await perform(sio, "/", startup.get("atListening", []))
    # The stream reuses this object, so an event that is encoded late has a wrong number.
    item = {"number": 0}
    while startup.get("stream") and not (stream_ended.is_set() and item["number"]):
        item["number"] += 1
        for room in startup["stream"]:
            await sio.emit("stream", (room, item), to=room)
        await asyncio.sleep(STREAM_SECONDS)
    return {"results": results, "items": item["number"]}


async def boot() -> None:
    startup = json.loads(os.environ.get("STARTUP", "{}"))
    tasks.append(asyncio.create_task(consume(startup, await perform(sio, "/", startup.get("atBoot", [])))))


for served in os.environ["NAMESPACES"].split(","):
    serve(served)
uvicorn.run(socketio.ASGIApp(sio, on_startup=boot), host="0.0.0.0", port=int(os.environ["PORT"]), log_level="warning")
