// What an application emits before its worker has linked. tests/workers/programs compares the usual cases with stock servers.

import assert from "node:assert/strict";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { isolate } from "../../support/machines.mjs";
import { Service, WAIT_MS } from "../../support/service/service.mjs";
import { until } from "../../support/wait.mjs";

await isolate();

const cwd = fileURLToPath(new URL(".", import.meta.url));
const PACKAGE = JSON.stringify(fileURLToPath(new URL("../../../worker/js", import.meta.url)));
const LISTEN = "http.listen(process.env.PORT)";

const node = (code = LISTEN) => [
  process.execPath,
  "-e",
  `const [{ createServer }, { Server }] = [require("node:http"), require("socket.io")];
  const http = createServer(), io = new Server(http);
  io.on("connection", () => {});
  ${code}`,
];
const flask = (code = "") => [
  process.env.WORKER_PYTHON,
  "-Bc",
  `import os, threading, time, flask, flask_socketio
app = flask.Flask("app")
io = flask_socketio.SocketIO(app, async_mode="threading", message_queue=os.environ.get("REDIS_URL"))
io.on_event("connect", lambda: None)
${code}
io.run(app, "0.0.0.0", int(os.environ["PORT"]), allow_unsafe_werkzeug=True)`,
];

/** Starts an instance with a client. Returns the function that starts another one, and returns the client's first events. */
async function observed(t, command) {
  const service = new Service({ command, cwd }, { test: t });
  await service.startRedis();
  const client = await (await service.add()).connect();
  return async (release, count, warnings = []) => {
    const received = [];
    client.off("item").on("item", (item) => received.push(item));
    const added = await service.add(release);
    await until(() => received.length >= count, WAIT_MS, () => `${count} events, but got ${received}`);
    for (const warning of warnings) await added.program.printed(warning);
    await service.stop(added);
    return received;
  };
}

test("Node.js", async (t) => {
  const add = await observed(t, node());

  await t.test("operations before and during the application's own useStarling arrive once", async () => {
    const code = `io.emit("item", 1); require(${PACKAGE}).useStarling(io).then(() => (io.emit("item", 3), ${LISTEN})); io.emit("item", 2)`;
    assert.deepEqual(await add({ command: node(code) }, 3), [1, 2, 3]);
  });

  await t.test("with listen, the first broadcasts reach an instance that has left Redis", async () => {
    const code = `const connect = () => new (require("ioredis").Redis)(process.env.REDIS_URL);
      io.adapter(require("@socket.io/redis-adapter").createAdapter(connect(), connect()));
      ${LISTEN}.on("listening", () => io.emit("item", 1))`;
    assert.deepEqual(await add({ command: node(code), mode: "listen" }, 1), [1]);
  });

  await t.test("a second server gets the reply to its query, and its events reach no client of the first", async () => {
    const code = `${LISTEN}; const side = new Server(9000); side.emit("item", "side"); side.fetchSockets().then((all) => io.emit("item", all.length))`;
    assert.deepEqual(await add({ command: node(code), flags: ["--local-server", "/socket.io"] }, 1), [0]);
  });

  await t.test("an operation that is too large or has no encoding is reported", async () => {
    const code = `${LISTEN}; for (const item of [1, "x".repeat(33 << 20), 7n, 2]) io.emit("item", item)`;
    assert.deepEqual(await add({ command: node(code) }, 2, [/1 operations .* were dropped/, /has failed: .*BigInt/]), [1, 2]);
  });
});

/** Each process broadcasts its id as the values `first` and `second`, and resets what it takes for its own lobby. */
const ALONE = {
  "Node.js": node(`io.on("connection", (socket) => socket.on("disconnecting", () => console.log("in lobby:", socket.rooms.has("lobby"))).join("lobby"));
    io.emit("first", process.pid);
    ${LISTEN}.on("listening", () => (io.to("lobby").emit("second", process.pid), io.emit("reset"), io.socketsLeave("lobby"), io.disconnectSockets()))`),
  "Flask-SocketIO": flask(`io.on_event("connect", lambda: flask_socketio.join_room("lobby"))
io.on_event("disconnect", lambda *_: print("in lobby:", str("lobby" in flask_socketio.rooms()).lower(), flush=True))
io.emit("first", os.getpid()); io.emit("second", os.getpid(), to="lobby"); io.emit("reset"); io.close_room("lobby")`),
};

for (const [name, command] of Object.entries(ALONE)) {
  test(`a single instance of ${name} retains its first values, and a reload's first operations spare the old clients`, async (t) => {
    const instance = await new Service({ mode: "keep", command, cwd, flags: ["--retain", "first", "--retain", "second"] }, { test: t }).add();
    const visit = async () => {
      const events = {};
      await instance.connect({}, (socket) => socket.onAny((event, value) => (events[event] = value)));
      await until(() => events.first && events.second, WAIT_MS, () => `both values, but got ${JSON.stringify(events)}`);
      return events;
    };
    const old = await visit();
    assert.equal((await instance.command(["reload"])).code, 0);
    await instance.program.printed(/in lobby: true/);
    const next = await visit();
    assert.deepEqual([Object.keys(old).sort(), next.second], [["first", "second"], next.first]);
    assert.equal((await instance.command(["restart"])).code, 0);
    const last = await visit();
    assert.deepEqual([last.first === next.first, last.second], [false, last.first]);
    assert.doesNotMatch(instance.program.output, /in lobby: false/);
  });
}

test("Flask-SocketIO", async (t) => {
  const add = await observed(t, flask());

  await t.test("a thread that emits throughout the start loses no event and keeps their order", async () => {
    const code = `def count():\n  for n in range(10**6): io.emit("item", n); time.sleep(0.005)\nthreading.Thread(target=count, daemon=True).start()`;
    const received = await add({ command: flask(code) }, 100);
    assert.deepEqual(received, [...received.keys()]);
  });

  await t.test("with replace, an emit at the import arrives", async () => {
    assert.deepEqual(await add({ command: flask('io.emit("item", 1)'), mode: "replace" }, 1), [1]);
  });

  await t.test("an operation that is too large or has no encoding is reported", async () => {
    const code = 'for item in [1, "x" * (33 << 20), object(), 2]: io.emit("item", item)';
    assert.deepEqual(await add({ command: flask(code) }, 2, [/1 operations .* were dropped/, /have failed: TypeError/]), [1, 2]);
  });
});
