// What the trace and the metrics report about an unedited application that fails. Needs WORKER_PYTHON.

import assert from "node:assert/strict";
import { once } from "node:events";
import { delimiter } from "node:path";
import { describe, test } from "node:test";
import { starling } from "../../support/cluster.mjs";
import { follow, has } from "../../support/trace.mjs";
import { pause } from "../../support/wait.mjs";
import { Application, inPackage } from "../start/harness.mjs";
import { metric, serve } from "../traffic/service.mjs";

const SECRET = "ann@example.com";
const NODE = `
io.engine.opts.allowRequest = ({ headers }, done) => done(null, headers.origin !== "https://evil.example");
io.on("connection", (socket) => {
  socket.join("user:" + socket.handshake.auth.user);
  if (socket.handshake.auth.any) socket.onAny(() => {});
  socket.on("save", (ack) => ack()).on("forget", () => {});
  socket.on("throw", (text) => { throw new TypeError(text); });
  socket.on("reject", async (text) => { await null; throw new RangeError(text); });
  socket.on("guard", (name, ack) => ack(void process.on(name, (error) => (error.message === "stop" ? io.close(() => process.exit(7)) : log("survived")))));
});
process.on("exit", (code) => log("exit " + code));`;
const PYTHON = `
import os, socketio, uvicorn
sio = socketio.AsyncServer(async_mode="asgi", cors_allowed_origins=["https://app.example"])

class Chat(socketio.AsyncNamespace):
    async def on_quiet(self, sid): pass
sio.register_namespace(Chat("/chat"))

@sio.event
async def connect(sid, environ, auth):
    if auth["user"] == "banned": raise ConnectionRefusedError()
    await sio.enter_room(sid, f"user:{auth['user']}")

sio.on("save", lambda sid: None)
sio.on("forget", lambda sid: int("${SECRET}"))
sio.on("exit", lambda sid: os._exit(1))
uvicorn.run(socketio.ASGIApp(sio), port=int(os.environ["PORT"]))`;

/** @param {Application} app @param {string} path */
const read = async (app, path) => (await fetch(app.admin[1] + path)).text();

/** @param {Application} app @param {string} query @param {RegExp} text */
async function recorded(app, query, text) {
  let entries = [];
  const find = async () => ({ entries } = JSON.parse(await read(app, `/api/trace?${query}`))).entries.find((entry) => text.test(entry.text));
  await app.until(async () => (await find()) ?? pause(100)).catch((cause) => assert.fail(`no ${text} in ${JSON.stringify(entries)}: ${cause}`));
  return find();
}

/** @param {Application} app @param {string} name @param {number} value */
const counted = (app, name, value) => app.until(async () => (await metric(app, name)) === value || pause(250));

/** @param {Application} app @param {object} options */
async function connected(app, options = {}) {
  const client = app.client({ reconnection: false, auth: { user: 1 }, ...options });
  await app.until(() => client.connected);
  return client;
}

/** @param {Application} app @param {string} address @param {object} options @param {string} [origin] */
function visit(app, address, options, origin) {
  return app.client({ reconnection: false, extraHeaders: { "x-forwarded-for": address, ...(origin && { origin }) }, ...options });
}

/** What holds for both languages. @param {import("node:test").TestContext} t @param {Application} app @param {string} check */
async function commonTroubles(t, app, check) {
  const trace = async (...flags) => (await app.command(["trace", ...app.admin, ...flags])).output;
  const ann = await connected(app, { auth: { user: 42 }, extraHeaders: { "x-forwarded-for": "203.0.113.7" } });
  const bob = await connected(app);
  const { id } = ann;
  bob.emit("forget", () => {}).emit("svae");

  const { time } = await recorded(app, "room=user:42", /^user:42$/);
  const live = await follow(t, { admin: app.admin[1] }, "--room", "user:42");
  await bob.emitWithAck("save");
  await ann.emitWithAck("save");
  ann.disconnect();
  await live.shows({ kind: "disconnect", socket: id });
  assert.equal(live.entries.filter(has({ kind: "received" })).length, 1);
  const afterJoin = new Date(time + 1).toISOString();
  for (const flags of [["--room", "user:42", "--since", afterJoin], ["--address", "203.0.113.7", "--since", afterJoin.slice(11, 16)]]) {
    const output = await trace(...flags);
    assert.match(output, /disconnect +by the client.*203\.0\.113\.7/);
    assert.ok(!output.includes(bob.id), output);
  }
  assert.match(await trace("--user", "42"), /nothing matches.*--room/);

  for (const [index, transport] of ["polling", "websocket"].entries()) {
    visit(app, `192.0.2.1${index}`, { transports: [transport] }, "https://evil.example");
    const { text } = await recorded(app, `address=192.0.2.1${index}`, /the origin "https:..evil.example"/);
    assert.ok(text.includes(check), text);
    visit(app, `192.0.2.2${index}`, { transports: [transport], path: "/ws" });
    await recorded(app, `address=192.0.2.2${index}`, /the client's `path` is "\/ws\/"/);
  }
  await recorded(app, "kind=unhandled", /"svae" has no handler/);
  await counted(app, 'event_faults_total{event="forget",kind="no_ack"}', 1);
  assert.doesNotMatch(await read(app, "/metrics"), /svae|event="save",kind/);
}

describe("a bad day", { concurrency: true }, () => {
  test("of a Node.js application's clients", async (t) => {
    const app = await Application.create(t);
    await serve(app, NODE);
    (await connected(app, { auth: { any: true } })).emit("anything");
    // Like a browser behind a proxy that adds the CORS headers, this client can read its handshake.
    await connected(app, { transports: ["polling"], extraHeaders: { origin: "https://proxied.example" } });
    await app.page("/socket.io/?EIO=4&transport=polling", { headers: { origin: "https://blocked.example" } });
    await commonTroubles(t, app, "allowRequest");
    await recorded(app, "kind=refuse", /blocked\.example/);
    assert.doesNotMatch(await read(app, "/api/trace"), /anything|proxied\.example/);
  });

  test("of a Node.js process", async (t) => {
    const app = await Application.create(t);
    await serve(app, NODE);
    const crashes = [["throw", "TypeError"], ["reject", "RangeError"], ["throw", "TypeError", "uncaughtException"], ["reject", "RangeError", "unhandledRejection"]];
    for (const [index, [event, error, guard]] of crashes.entries()) {
      await app.serving(index + 1);
      const client = await connected(app, { transports: [index % 2 ? "polling" : "websocket"] });
      const [id, words] = [client.id, `an uncaught ${error} in the handler of "${event}"`];
      if (guard) {
        await client.emitWithAck("guard", guard);
        client.emit(event, SECRET);
        await recorded(app, "kind=exception", new RegExp(words));
        await client.emitWithAck("save");
      }
      client.emit(event, guard ? "stop" : SECRET);
      await recorded(app, `socket=${id}`, new RegExp(`has crashed after ${words}`));
      await counted(app, "worker_crashes_total", index + 1);
      await counted(app, 'disconnects_total{cause="crash"}', index + 1);
    }
    await app.serving(crashes.length + 1);
    assert.deepEqual(app.log, ["exit 1", "exit 1", "survived", "exit 7", "survived", "exit 7"]);
    for (const error of ["TypeError", "RangeError"]) assert.ok(app.output.includes(`throw new ${error}(text)`), app.output);
    for (const path of ["/metrics", "/api/trace"]) assert.ok(!(await read(app, path)).includes(SECRET));

    const client = await connected(app);
    await client.emitWithAck("guard", "uncaughtException");
    await client.emit("throw", SECRET).emitWithAck("save");
    await app.deploy("restart");
    await counted(app, 'disconnects_total{cause="deploy"}', 1);
    assert.equal(await metric(app, "worker_crashes_total"), crashes.length);
  });

  test("of a Python application", async (t) => {
    const app = await Application.create(t);
    app.write("server.py", PYTHON);
    const variables = {
      PORT: app.port,
      PYTHONPATH: [inPackage("../python/src"), inPackage("../python")].join(delimiter),
      STARLING_SERVER__ADMIN_LISTEN: `127.0.0.1:${app.port + 1}`,
      STARLING_ADMIN__OPEN: "true",
      STARLING_SOCKETIO__CONNECT_TIMEOUT: "12s",
    };
    await app.spawn([starling(), "start", "--", process.env.WORKER_PYTHON, "-B", "server.py"], variables).serving();
    visit(app, "192.0.2.1", { auth: { name: SECRET } });
    await once(visit(app, "192.0.2.2", { auth: { user: "banned" } }), "connect_error");
    const client = await connected(app);
    client.io.socket("/chat").emit("quiet").emit("missing");
    await commonTroubles(t, app, "cors_allowed_origins");

    const close = await recorded(app, "address=192.0.2.1&kind=close", /KeyError in the handler of "connect"/);
    assert.equal(close.by, "application");
    await recorded(app, "room=user:1", /ValueError in the handler of "forget"/);
    await recorded(app, "kind=unhandled", /"missing"/);
    assert.doesNotMatch(await read(app, "/api/trace"), new RegExp(`${SECRET}|quiet|ConnectionRefused`));
    assert.match(app.output, /KeyError: 'user'/);
    client.emit("exit");
    await recorded(app, "kind=crash", /has crashed, hangs/);
  });
});
