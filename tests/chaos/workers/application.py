"""The Python worker of the chaos trial. `application.mjs` describes the journal and the commands."""

import asyncio
import gc
import itertools
import json
import os
import re
import signal
import socket
import sys
import time
from dataclasses import dataclass, field
from functools import partial
from typing import Any
from urllib.parse import parse_qsl

import socketio
from aiohttp import web
from documents import Document, Documents
from starling_worker import StarlingError, use_starling

TRIAL = socket.create_connection(("127.0.0.1", int(sys.argv[1])))
COMMANDS = TRIAL.makefile()
TRIAL.sendall(f"{json.dumps({'tag': sys.argv[2], 'pid': os.getpid()})}\n".encode())
SETTINGS = json.loads(COMMANDS.readline())
NAME = SETTINGS["name"]
JOURNAL = os.open(SETTINGS["journal"], os.O_WRONLY | os.O_APPEND | os.O_CREAT)
# Python counts the blocks of its heap, but not their bytes. This is a typical size.
BLOCK_BYTES = 100


def write(kind: str, **fields: object) -> None:
    entry = {"type": kind, "source": NAME, "at": time.monotonic() * 1000, **fields}
    os.write(JOURNAL, f"{json.dumps(entry)}\n".encode())


@dataclass
class Member:
    """What only this process knows about a connected socket."""

    signed_in: asyncio.Event = field(default_factory=asyncio.Event)
    user: str | None = None
    group: int | None = None
    document: Document | None = None


sio = socketio.AsyncServer(async_mode="aiohttp", ping_interval=3, ping_timeout=10)
runner = web.AppRunner(web.Application())
counter = itertools.count(1)
members: dict[str, Member] = {}
documents = Documents(SETTINGS["dir"], write)
linked, quiet, closing = asyncio.Event(), asyncio.Event(), asyncio.Event()
starling: Any = None


def namespace_of(group: int | None) -> str:
    return f"/document-{group}" if SETTINGS.get("routeBy") == "namespace" and group is not None else "/"


def parse_user(text: str) -> tuple[str, int | None]:
    client, group = text.split("_")
    return client, int(group) if group else None


def user_of(environ: dict[str, Any], auth: dict[str, str] | None, query: dict[str, str]) -> tuple[str, int | None]:
    header = environ.get("HTTP_COOKIE") or environ.get("HTTP_AUTHORIZATION", "")
    return parse_user((auth or {}).get("user") or query.get("user") or re.split("[= ]", header)[1])


class Application(socketio.AsyncNamespace):
    async def on_connect(self, sid: str, environ: dict[str, Any], auth: dict[str, str] | None = None) -> None:
        if SETTINGS["broken"]:
            write("refused")
            await asyncio.sleep(0.005)
            raise socketio.exceptions.ConnectionRefusedError("the database is unreachable")
        query = dict(parse_qsl(environ["QUERY_STRING"]))
        client, group = (query["label"], None) if "label" in query else user_of(environ, auth, query)
        if SETTINGS.get("presence") and SETTINGS["signIn"] == "handshake":
            await linked.wait()
            starling.identify(sid, client, namespace=self.namespace)
        if environ.get("starling.trial"):
            return
        restored = bool(environ.get("starling.resumed") or environ.get("starling.recovered"))
        session = await self.get_session(sid)
        state = {"last": session.get("last"), "user": session.get("user"), "rooms": self.rooms(sid)}
        write("connection", client=client, id=sid, recovered=restored, **state)
        members[sid] = Member()
        if SETTINGS["signIn"] == "handshake":
            user = session.setdefault("user", client)
            await self.save_session(sid, session)
            await self.enter_group(sid, user, group, is_new=not restored)

    async def on_sign_in(self, sid: str, text: str) -> None:
        user, group = parse_user(text)
        write("sign-in", id=sid)
        if SETTINGS.get("presence"):
            await linked.wait()
            starling.identify(sid, user, namespace=self.namespace)
        await self.enter_group(sid, user, group, is_new=True)

    async def enter_group(self, sid: str, user: str, group: int | None, *, is_new: bool) -> None:
        await linked.wait()
        if (member := members.get(sid)) is None:
            return
        member.user, member.group = user, group
        member.signed_in.set()
        if group is None:
            return
        if SETTINGS.get("routeBy"):
            # The packages from which an upgrade starts have no `handover`.
            handover = starling.handover(sid, namespace=self.namespace) if hasattr(starling, "handover") else None
            member.document = documents.enter(group, handover)
        if is_new:
            await self.enter_room(sid, f"room:{group}")
            await self.enter_room(sid, f"user:{user}")
        try:
            await starling.join(sid, f"chat:{group}", last=5, namespace=self.namespace)
        except StarlingError as error:
            print(f"{user} joins without history: {error}", file=sys.stderr)
            if sid not in members:
                return
            await self.enter_room(sid, f"chat:{group}")
        await self.emit("joined", to=sid)

    async def on_disconnect(self, sid: str, reason: str) -> None:
        write("disconnect", id=sid, reason=reason)
        if (member := members.pop(sid, None)) is None:
            return
        member.signed_in.set()
        if member.document:
            await documents.leave(member.document)

    async def on_request(self, sid: str, n: int, client: str) -> tuple[int, str | None] | None:
        write("handled", client=client, id=sid, n=n)
        if (member := members.get(sid)) is None:
            return None
        async with self.session(sid) as session:
            session["last"] = n
        await member.signed_in.wait()
        if member.document:
            await member.document.edit(client, n)
        await asyncio.sleep(0 if n % 2 else 0.1)
        return n, member.user


async def emit(to: str, namespace: str) -> None:
    n = next(counter)
    write("emit", to=to, n=n)
    await sio.emit("event", (NAME, n), to=to, namespace=namespace)


async def request_ack(sid: str, namespace: str) -> None:
    expected = f"{NAME}#{next(counter)}"

    def on_ack(value: str) -> None:
        write("ack", expected=expected, value=value)

    await sio.emit("echo", expected, to=sid, namespace=namespace, callback=on_ack)


async def read_history(room: str, namespace: str) -> None:
    n = next(counter)
    write("call", method="history", n=n)
    try:
        await starling.history(room, last=1, namespace=namespace)
        write("returned", n=n)
    except StarlingError as error:
        write("returned", n=n, error=str(error))


async def send_traffic(tasks: asyncio.TaskGroup) -> None:
    await linked.wait()
    for tick in itertools.count(1):
        await asyncio.sleep(SETTINGS["tick"] / 1000)
        # A closing worker ends its links when its last socket has left.
        if quiet.is_set() or (closing.is_set() and not members):
            return
        cycle, group = divmod(tick, SETTINGS["groups"])
        namespace = namespace_of(group)
        await emit(f"room:{group}", namespace)
        await emit(f"chat:{group}", namespace)
        if ballast := SETTINGS.get("ballast"):
            await sio.emit("ballast", "x" * ballast, to=f"ballast:{tick % 50}")
        for sid in list(members):
            if sid in members and members[sid].group == group:
                await emit(sid, namespace)
                if cycle % 3 == 0:
                    await request_ack(sid, namespace)
        if tick % 5 == 0 and not closing.is_set():
            tasks.create_task(read_history(f"chat:{group}", namespace))


async def store_status(store: int, event: Any) -> None:
    await asyncio.sleep(0.05)
    entry = {"user": event.user, "online": event.online, "source": NAME, "at": time.monotonic() * 1000}
    os.write(store, f"{json.dumps(entry)}\n".encode())


async def link(url: str) -> None:
    """Without a `url` the process runs under `starling start`, whose flags set its level."""
    global starling
    # The packages from which an upgrade starts lack some of these options.
    options = {"url": url, **{option: True for option in ("resume", "recover") if SETTINGS[option]}} if url else {}
    if not url:
        sio.attach(runner.app)
    starling = await use_starling(sio, name=NAME, **options)
    if SETTINGS.get("presence"):
        store = os.open(f"{SETTINGS['dir']}/presence.jsonl", os.O_WRONLY | os.O_APPEND)
        for status in ("online", "offline"):
            starling.on(status, partial(store_status, store))
    if not url:
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", int(os.environ["PORT"])).start()
    linked.set()


async def run_command(command: str, url: str = "", group: int | None = None, **target: str) -> None:
    if command == "link":
        await link(url)
    elif command == "quiet":
        quiet.set()
    elif command == "reopen":
        reopened = os.open(SETTINGS["journal"], os.O_WRONLY | os.O_APPEND)
        os.dup2(reopened, JOURNAL)
        os.close(reopened)
    elif command == "heap":
        gc.collect()
        write("heap", size=sys.getallocatedblocks() * BLOCK_BYTES)
    elif command == "save":
        documents.save_all()
    elif command == "leave":
        await sio.leave_room(target["id"], f"room:{group}", namespace=namespace_of(group))
    elif command == "kick":
        await sio.disconnect(target["id"], namespace=namespace_of(group))
    TRIAL.sendall(b"done\n")


async def main() -> None:
    for namespace in {namespace_of(group) for group in [None, *range(SETTINGS["groups"])]}:
        sio.register_namespace(Application(namespace))
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGTERM, closing.set)
    async with asyncio.TaskGroup() as tasks:

        def read_command() -> None:
            if not (line := COMMANDS.readline()):
                os._exit(1)
            tasks.create_task(run_command(**json.loads(line)))

        loop.add_reader(TRIAL, read_command)
        TRIAL.sendall(b"done\n")
        tasks.create_task(send_traffic(tasks))
        await closing.wait()
        await (runner.cleanup() if runner.sites else starling.close(window=SETTINGS["closeWindow"] / 1000))
        quiet.set()


asyncio.run(main())
