// A deploy warns of lost rooms and failing events, and counts the visitors who have left. Needs WORKER_PYTHON.

import assert from "node:assert/strict";
import { get } from "node:http";
import { delimiter } from "node:path";
import { describe, test } from "node:test";
import { Application, inPackage, server } from "../start/harness.mjs";

const chat = (handlers = `socket.on("say", (ack) => ack?.());`, extra = "") => server(`${extra}
  io.on("connection", (socket) => {
    socket.join("tab:" + socket.id);
    socket.on("join", (room, ack) => { socket.join(room); ack?.(); });
    ${handlers}
  });`);

const quiz = (answer) => `
import os, socketio, uvicorn
sio = socketio.AsyncServer(async_mode="asgi")
sio.on("join", lambda sid, room: None)
sio.on("say", lambda sid: ${answer})
uvicorn.run(socketio.ASGIApp(sio), port=int(os.environ["PORT"]))`;

/** Four users who join a room at each connect, and send an event with a handler and one without. */
async function users(t, app) {
  const all = Array.from({ length: 4 }, () => app.client());
  await Promise.all(all.map((user) => user.emitWithAck("join", "chat")));
  await Promise.all(all.map((user) => user.on("connect", () => user.emit("join", "chat")).emitWithAck("say")));
  const timer = setInterval(() => all.forEach((user) => user.volatile.emit("say") && user.emit("typing")), 200);
  t.after(() => clearInterval(timer));
  return all;
}

async function serving(t, source, flags = []) {
  const app = await Application.create(t);
  app.write("server.js", source);
  await app.start([...flags, "--", "node", "server.js"]).serving();
  return app;
}

describe("a deploy", { concurrency: true }, () => {
  test("warns of a room that clients do not rejoin, and keeps its name out of the log", async (t) => {
    const app = await serving(t, chat());
    await Promise.all((await users(t, app)).map((user) => user.emitWithAck("join", "alerts")));
    const output = await app.deploy("restart");
    assert.match(output, /room memberships: 12 before, 8 after/);
    assert.match(output, /warning: the clients did not return to the room "alerts": .* --recover\. .* --linger`\n/);
    await app.until(() => app.output.includes("did not return to their rooms"));
    assert.doesNotMatch(app.output, /alerts/);
  });

  test("has no warning for late joins, an event that never had a handler, or a version that turns `recover` off", async (t) => {
    const withRecovery = `require("starling-worker").useStarling(io, { recover: true });`;
    const app = await serving(t, chat(undefined, withRecovery));
    for (const user of await users(t, app)) {
      await user.on("connect", () => setTimeout(() => user.emit("join", "late"), 4000)).emitWithAck("join", "late");
    }
    app.write("server.js", chat());
    const { warning, summary } = JSON.parse(await app.deploy("reload", ["--json"]));
    assert.equal(warning, null);
    assert.equal(summary.memberships_before, 12);
  });

  test("names an event that has lost its handler", async (t) => {
    const app = await serving(t, chat());
    await users(t, app);
    app.write("server.js", chat(""));
    assert.match(await app.deploy("reload"), /warning: the event "say" has lost its handler in \d+ of \d+ calls\n/);
  });

  test("names a failing event that clients send only when they connect", async (t) => {
    const app = await serving(t, chat(`socket.on("say", (ack) => ack?.()).on("login", () => {});`));
    for (const user of await users(t, app)) user.on("connect", () => user.emit("login"));
    const raising = `socket.on("say", () => {}).on("login", () => null.name);`;
    app.write("server.js", chat(raising, `process.on("uncaughtException", () => {});`));
    assert.match(await app.deploy("restart"), /warning: the event "login" raises an exception in 4 of 4 calls\n/);
  });

  test("names the exception that has ended a new process", async (t) => {
    const app = await serving(t, chat());
    const [user] = await users(t, app);
    app.write("server.js", chat(`socket.on("say", () => {}).on("save", () => null.name);`));
    const deployed = app.deploy("restart");
    await app.until(() => app.output.includes("the restart is complete"));
    user.emit("save");
    assert.match(await deployed, /a new process has ended with an uncaught TypeError in the handler of "save"/);
  });

  test("names an event whose Python handler raises", async (t) => {
    const app = await Application.create(t);
    app.write("server.py", quiz("True"));
    const PYTHONPATH = [inPackage("../python/src"), inPackage("../python")].join(delimiter);
    await app.start(["--", process.env.WORKER_PYTHON, "-B", "server.py"], { PYTHONPATH }).serving();
    await users(t, app);
    app.write("server.py", quiz(`{}["game"]`));
    assert.match(await app.deploy("restart"), /warning: the event "say" raises an exception in \d+ of \d+ calls\n/);
  });

  test("counts a request as abandoned if its visitor gives up, but not if it waits for the new process", async (t) => {
    const app = await serving(t, server());
    const gate = `require("fs").writeSync(1, "> loading\\n"); while (!require("fs").existsSync("go")) require("child_process").execSync("sleep 0.1");`;
    app.write("server.js", gate + server());
    const deployed = app.deploy("restart");
    await app.until(() => app.log.includes("loading"));
    const patient = app.page();
    const leave = () => new Promise((left) => {
      const request = get(app.url, { agent: false, timeout: 2000 }).on("timeout", () => request.destroy()).on("error", left);
    });
    await Promise.all([leave(), leave(), leave()]);
    app.write("go", "");
    assert.equal(await patient, "200 page");
    assert.match(await deployed, /failed requests: 0; abandoned requests: 3\n/);
  });
});
