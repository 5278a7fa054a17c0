"""A chat whose recent messages Starling stores, so that the application needs no database for them."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import socketio
from fastapi import FastAPI
from fastapi.staticfiles import StaticFiles
from starling_worker import AsyncStarling, use_starling

ROOM = "chat:lobby"

sio = socketio.AsyncServer(async_mode="asgi")
starling: AsyncStarling


@sio.event
async def connect(sid: str, environ: dict[str, object], auth: object) -> None:
    # Authenticate the client here, because `join` accepts it.
    await starling.join(sid, ROOM, last=50)


@sio.event
async def message(sid: str, text: object) -> None:
    if isinstance(text, str):
        await sio.emit("message", text[:500], to=ROOM)


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    global starling
    starling = await use_starling(sio)
    yield
    await starling.close()


api = FastAPI(lifespan=lifespan)


@api.get("/online")
async def online() -> dict[str, int]:
    """Counts the clients of all workers."""
    return {"clients": (await starling.count(ROOM)).sockets}


api.mount("/", StaticFiles(directory="public", html=True))
app = socketio.ASGIApp(sio, api)
