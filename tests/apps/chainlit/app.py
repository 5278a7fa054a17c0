"""A Chainlit assistant that repeats each message. As in Chainlit's guide, `on_chat_start` prepares the user's session."""

import json
import os

import chainlit as cl


@cl.on_chat_start
async def greet() -> None:
    cl.user_session.set("history", [])
    await cl.Message(content="The assistant is ready.").send()


@cl.on_message
async def repeat(message: cl.Message) -> None:
    cl.user_session.get("history").append(message.content)
    await cl.Message(content=f"Echo {message.content}").send()


if "WORKER_OPTIONS" in os.environ:
    from chainlit.server import sio
    from starling_worker import use_starling

    @cl.on_app_startup
    async def start() -> None:
        global starling
        starling = await use_starling(sio, **json.loads(os.environ["WORKER_OPTIONS"]))

    @cl.on_app_shutdown
    async def stop() -> None:
        await starling.close()
