// What a graceful stop of the only node keeps: sessions with a data directory, and true statuses without one.

import assert from "node:assert/strict";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import * as harness from "../../support/workers/harness.mjs";
import { dataDirectory, signIn, startOffice } from "../../support/workers/users.mjs";
import { Application } from "../start/harness.mjs";

const { eventually, next, range, received } = harness;

describe("the only node, with a data directory", () => {
  const nodes = harness.sharedNodes(1);
  const start = () => startOffice(nodes, { recover: true });
  const journal = () => join(dataDirectory(nodes[0]), "journal.json.gz");

  /** Returns a client that has received the event 0. */
  async function member({ io }, name) {
    const client = await signIn(nodes[0], name);
    const socket = io.sockets.sockets.get(client.id);
    socket.data.name = name;
    socket.join("chat:1");
    await Promise.all([next(client, "n"), socket.emit("n", 0)]);
    return client;
  }

  const drop = ({ io }, client) =>
    Promise.all([next(client, "disconnect"), next(io.sockets.sockets.get(client.id), "disconnect"), client.io.engine.close()]);

  async function restart(meanwhile = () => {}) {
    assert.equal((await nodes[0].stop()).code, 0);
    await meanwhile();
    await nodes[0].start();
  }

  async function assertRecovers({ io }, client, events) {
    await next(client.connect(), "connect");
    assert.equal(client.recovered, true, nodes[0].log.join("\n"));
    assert.deepEqual(io.sockets.sockets.get(client.id).data, { name: client.auth.token });
    await Promise.all([next(client, "end"), io.to("office").emit("end")]);
    assert.deepEqual(received(client, "n"), events);
  }

  test("keeps the sessions of a worker that goes on running", async () => {
    const worker = await start();
    const [away, present] = [await member(worker, "ann"), await member(worker, "bob")];
    await drop(worker, away);
    worker.io.to("office").emit("n", 1);
    worker.io.to("chat:1").emit("n", 2);
    await eventually(() => received(present, "n").includes(2));
    await restart();
    await eventually(() => worker.starling.nodes.length === 1);
    worker.io.emit("n", 3);
    for (const client of [away, present]) await assertRecovers(worker, client, range(4));
  });

  test("keeps a session through two restarts that replace the worker, and replays nothing twice", async () => {
    let worker = await start();
    const ann = await member(worker, "ann");
    await drop(worker, ann);
    for (const n of [1, 2]) {
      worker.io.to("office").emit("n", n);
      worker.io.to("later").emit("n", "from before the join");
      await worker.starling.close({ window: 0 });
      await restart();
      worker = await start();
    }
    await harness.post(nodes[0], "publish", { room: "office", event: "n", args: [3] });
    await assertRecovers(worker, ann, range(4));
    worker.io.sockets.sockets.get(ann.id).join("later");
    await Promise.all([next(ann, "n"), worker.io.to("later").emit("n", 4)]);
    await drop(worker, ann);
    await assertRecovers(worker, ann, range(5));
  });

  for (const [fault, spoil] of Object.entries({
    damaged: (bytes) => Buffer.from(bytes.toString("latin1").replaceAll("office", "offics"), "latin1"),
    // An earlier release leaves the file in place.
    outdated: (bytes) => nodes[0].start().then(() => nodes[0].stop()).then(() => bytes),
  })) {
    test(`gives new sessions if its saved journal is ${fault}`, async () => {
      const worker = await start();
      const ann = await member(worker, "ann");
      await drop(worker, ann);
      worker.io.to("office").emit("n", 1);
      await worker.starling.close({ window: 0 });
      nodes[0].log.length = 0;
      await restart(async () => writeFileSync(journal(), await spoil(readFileSync(journal()))));
      await start();
      await next(ann.connect(), "connect");
      assert.deepEqual([ann.recovered, existsSync(journal())], [false, false]);
      await eventually(() => nodes[0].log.some((line) => line.includes("cannot use the saved journal")));
    });
  }
});

describe("the only node, without a data directory", () => {
  const nodes = harness.sharedNodes(1, 'store.kind = "memory"\nworkers.offline_after = "5m"');

  test("stops only after the application has stored every user as offline", async () => {
    const online = new Set();
    const { starling } = await startOffice(nodes);
    starling.on("online", ({ user }) => void online.add(user));
    starling.on("offline", ({ user }) => sleep(100).then(() => online.delete(user)));
    const clients = await Promise.all(range(30).map((n) => signIn(nodes[0], `user ${n}`)));
    await eventually(() => online.size === clients.length);
    clients[0].disconnect();
    clients[1].io.engine.transport.ws.pause();
    harness.defer(() => clients[1].io.engine.transport.ws?.terminate());
    assert.deepEqual([(await nodes[0].stop()).code, [...online]], [0, []]);
  });
});

test("sessions survive a restart of `starling start`, with the events of the old process's last handlers", async (t) => {
  const application = await Application.create();
  t.after(() => application.kill());
  application.write("starling.toml", 'store = { kind = "sled", dir = "data" }');
  application.write(
    "server.js",
    `const server = require("http").createServer();
    const io = require("socket.io")(server);
    io.on("connection", (socket) => {
      socket.emit("hello", (socket.data.visits = (socket.data.visits ?? 0) + 1));
      socket.on("disconnect", () => io.emit("said", "left"));
    });
    require("starling-worker").useStarling(io, { recover: true }).then(() => server.listen(process.env.PORT, "127.0.0.1"));`,
  );
  const start = () => application.start(["--config", "starling.toml", "--", "node", "server.js"]);
  await start().serving();
  const clients = ["polling", "websocket"].map((transport) => application.client({ transports: [transport] }));
  await application.until(() => clients.every(({ seen }) => seen.hello.length === 1));
  application.child.kill("SIGTERM");
  assert.equal(await application.exited, 0);
  await start().until(() => clients.every(({ seen }) => seen.hello.length === 2));
  for (const { recovered, seen } of clients)
    assert.deepEqual([recovered, seen.hello, seen.said], [true, [1, 2], ["left", "left"]], application.output);
});
