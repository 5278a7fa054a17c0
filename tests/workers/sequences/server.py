"""The Python version of server.mjs."""

import json
import os
from collections.abc import Awaitable, Callable
from typing import Any
from urllib.parse import parse_qs

import socketio
import uvicorn

sio = socketio.AsyncServer(async_mode="asgi")
logs: dict[str, list[str]] = {}
runs: dict[str, str] = {}


def serve(namespace: str) -> None:
    def record(sid: str, what: str) -> None:
        logs.setdefault(runs[sid], []).append(f"{namespace} {what}")

    async def connect(sid: str, environ: dict[str, Any]) -> bool:
        runs[sid] = parse_qs(environ["QUERY_STRING"])["run"][0]
        record(sid, "connect")
        return namespace != "/refused"

    async def note(sid: str, number: int, *_attachments: bytes) -> int:
        record(sid, f"note {number}")
        return number

    sio.on("connect", connect, namespace)
    sio.on("note", note, namespace)


async def pages(scope: dict[str, Any], receive: object, send: Callable[[dict[str, Any]], Awaitable[None]]) -> None:
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": json.dumps(logs.get(scope["path"][1:], [])).encode()})


for name in ("/", "/a", "/kept", "/last", "/refused"):
    serve(name)
port = int(os.environ["PORT"])
uvicorn.run(socketio.ASGIApp(sio, pages), host="127.0.0.1", port=port, lifespan="off", log_level="critical")
