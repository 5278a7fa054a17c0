// A replay waits for a check that a joining handler has begun, but not for what an awaited query leaves behind.
//
// A wait shows in the order of events: the replay then arrives after the direct event `late`.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { Service } from "../../support/service/service.mjs";
import { beside, Page, REPLAY } from "./pages.mjs";

await isolate();

/** Below the 2 s for which a pending promise delays a replay, and far above the 250 ms of a plain join. */
const LATE_MS = 1800;

const NODE = `
  class Subclass extends Promise {}
  const http = require("node:http").createServer(), io = require("socket.io")(http);
  // As with a driver's connection, the timers of these replies do not belong to the handler.
  const outside = require("node:async_hooks").AsyncLocalStorage.snapshot();
  const later = (ms, callback) => outside(() => setTimeout(callback, ms));
  const reply = (ms) => new Promise((resolve) => later(ms, resolve));
  const query = (Kind) => {
    let timer;
    const timeout = new Kind((_, reject) => (timer = setTimeout(reject, 30_000)));
    return Promise.race([reply(5), timeout]).finally(() => clearTimeout(timer));
  };
  /** A reply whose driver has a timeout only for getting its connection. */
  const pooled = () => new Promise((resolve) => {
    const timer = setTimeout(() => {}, 30_000);
    later(1, () => (clearTimeout(timer), later(800, resolve)));
  });
  const impatiently = (check) => Promise.race([check, reply(20)]);
  const HANDLERS = {
    "nothing yet": (_join, _refuse, ack) => ack(),
    "query, join": async (join) => (await query(Promise), join()),
    "query with a subclass, join": async (join) => (await query(Subclass), join()),
    "join, query with a subclass": async (join) => (join(), await query(Subclass)),
    "a check beside a query": async (join, refuse) => (reply(800).then(refuse), await query(Promise), join()),
    "a callback in a promise that loses a race": async (join, refuse) => {
      await impatiently(new Promise((resolve) => (setTimeout(resolve, 30_000), later(800, refuse))));
      join();
    },
    "an async function that loses a race": async (join, refuse) => {
      await impatiently((async (timer = setTimeout(() => {}, 30_000)) => (await reply(1), clearTimeout(timer), await reply(800), refuse()))());
      join();
    },
    "a reaction on a promise that has lost a race": async (join, refuse, verdict = pooled()) => (await impatiently(verdict), verdict.then(refuse), join()),
  };
  io.on("connection", (socket) => socket
    .on("say", (text, ack) => ack(io.to("board").emit("text", text)))
    .on("enter", (name, ack) => HANDLERS[name](
      () => (socket.join("board"), later(${LATE_MS}, () => socket.emit("late"))),
      () => socket.leave("board"),
      ack,
    )));
  http.listen(process.env.PORT);`;

const PYTHON = `import asyncio, concurrent.futures, contextvars, os, time, socketio, uvicorn
sio = socketio.AsyncServer(async_mode="asgi")
warm = concurrent.futures.ThreadPoolExecutor(1)
warm.submit(int)
@sio.event
async def say(_, text): await sio.emit("text", text, to="board")
@sio.event
async def enter(sid, name):
    loop = asyncio.get_running_loop()
    if name == "query in a new thread of a pool, join":
        await loop.run_in_executor(None, time.sleep, 0.005)
    else:
        warm.submit(lambda: (time.sleep(0.8), asyncio.run_coroutine_threadsafe(sio.leave_room(sid, "board"), loop)))
    await sio.enter_room(sid, "board")
    contextvars.Context().run(loop.call_later, ${LATE_MS / 1000}, lambda: sio.start_background_task(sio.emit, "late", to=sid))
uvicorn.run(socketio.ASGIApp(sio), host="0.0.0.0", port=int(os.environ["PORT"]), log_level="warning")`;

const APPLICATIONS = {
  "Node.js": {
    command: [process.execPath, "-e", NODE],
    admitting: ["query, join", "query with a subclass, join", "join, query with a subclass"],
    refusing: ["a check beside a query", "a callback in a promise that loses a race", "an async function that loses a race", "a reaction on a promise that has lost a race"],
  },
  Python: {
    command: [process.env.WORKER_PYTHON, "-Bc", PYTHON],
    admitting: ["query in a new thread of a pool, join"],
    refusing: ["a check in an old thread of a pool"],
  },
};

for (const [language, { command, admitting, refusing }] of Object.entries(APPLICATIONS)) {
  test(`an awaited query delays no replay, and a refused visitor reads nothing (${language})`, async (t) => {
    const instance = await new Service({ mode: "keep", flags: REPLAY, command, cwd: beside(".") }, { test: t }).add();
    await (await instance.connect()).emitWithAck("say", "old");
    // A first call that has not joined yet must not end the recording of the others.
    if (language === "Node.js") await (await instance.connect()).emitWithAck("enter", "nothing yet");
    const visit = async (name) => {
      const page = await Page.open(instance);
      page.socket.emit("enter", name);
      await page.until(() => page.events.some(([event]) => event === "late"));
      return [name, page.events.map(([event]) => event).join()];
    };
    const expected = [...admitting.map((name) => [name, "text,late"]), ...refusing.map((name) => [name, "late"])];
    assert.deepEqual(await Promise.all([...admitting, ...refusing].map(visit)), expected);
  });
}
