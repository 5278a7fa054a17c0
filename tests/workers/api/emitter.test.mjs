// The emitter for jobs, and workers that emit and end.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { createServer } from "node:http";
import { buffer } from "node:stream/consumers";
import { describe, test } from "node:test";
import { promisify } from "node:util";
import { Emitter } from "../../../worker/js/dist/emitter.js";
import { freePort, listen } from "../../support/ports.mjs";
import { frames } from "../../../worker/js/dist/wire/outbound.js";
import * as harness from "../../support/workers/harness.mjs";

const { connect, defer, eventually, next, range, received, startWorker } = harness;
const application = (io) => io.on("connection", (socket) => socket.join(socket.handshake.auth.rooms ?? []));
const member = (node, ...rooms) => connect(node, { auth: { rooms } });
const script = (source) =>
  promisify(execFile)(process.execPath, ["-e", source], { cwd: new URL("../../../worker/js/", import.meta.url) });

function emitterAt(url, options) {
  const emitter = new Emitter({ url, ...options });
  defer(() => emitter.close());
  return emitter;
}

/** Asserts that each client has exactly these events `n`, once the emitter's last event has arrived. */
async function expectAll(emitter, clients, expected) {
  const ends = clients.map((client) => next(client, "end"));
  emitter.emit("end");
  await Promise.all([emitter.flush(), ...ends]);
  for (const client of clients) assert.deepEqual(received(client, "n"), expected);
}

describe("emitter", () => {
  const nodes = harness.sharedNodes(3, "store.history.size = 1000");
  const members = (...rooms) => Promise.all(nodes.map((node) => member(node, ...rooms)));

  async function expectStored({ starling }, room, expected) {
    const stored = (await starling.history(room, { last: 1000 })).events.map(({ args }) => args[0]);
    assert.deepEqual(stored, expected);
  }

  test("its operations keep their order across rooms, history rooms, sockets and nodes", async () => {
    const worker = await startWorker(nodes, application);
    const [clients, emitter] = [await members("a", "b", "chat:order"), emitterAt(nodes[1].admin)];
    const targets = ["chat:order", "a", [], ["a", "b"], clients.map(({ id }) => id), "joined"];
    for (const n of range(600)) {
      emitter.in("a").socketsJoin("joined");
      emitter.to(targets[n % 6]).emit("n", n);
      emitter.except("joined").emit("n", "excluded");
      emitter.socketsLeave(["joined"]);
      emitter.to("joined").emit("n", "left");
    }
    await expectAll(emitter, clients, range(600));
    await expectStored(worker, "chat:order", range(100).map((n) => 6 * n));
    assert.equal(await worker.io.sockets.adapter.serverCount(), 1);
  });

  test("it has the methods of the Redis emitter, in every namespace", async () => {
    const notices = [];
    await harness.startTwoWorkers(nodes, (io) => application(io.of("/shop").on("notice", (n) => notices.push(n))));
    const ann = await connect(nodes[2], { namespace: "/shop", auth: { rooms: [7] } });
    const [shop, large] = [emitterAt(nodes[0].admin).of("shop"), Buffer.alloc(1_500_000, "abc")];
    shop.volatile.compress(false).emit("n", 1);
    shop.serverSideEmit("notice", 2);
    shop.to(7).emit("n", large);
    await expectAll(shop, [ann], [1, large]);
    await eventually(() => notices.length >= 2);
    assert.deepEqual(notices, [2, 2]);
    shop.in(ann.id).disconnectSockets(true);
    assert.equal((await next(ann, "disconnect"))[0], "io server disconnect");
    assert.throws(() => shop.emit("connect"), /reserved/);
    assert.throws(() => shop.emit("n", () => {}), /emit from a worker/);
  });

  test("a client recovers its events in order, and receives them between two workers", async () => {
    const options = { resume: true, server: { connectionStateRecovery: {} } };
    const worker = await startWorker(nodes, application, options);
    const [ann, emitter] = [await member(nodes[0], "a", "chat:away"), emitterAt(nodes[2].admin)];
    const targets = ["a", "chat:away", [], ann.id, "later"];
    const send = (from) => range(10, from).forEach((n) => emitter.to(targets[n % 5]).emit("n", n));
    const gone = next(worker.io.sockets.sockets.get(ann.id), "disconnect");
    ann.io.engine.close();
    await gone;
    emitter.in("a").socketsJoin("later");
    send(0);
    await emitter.flush();
    ann.io.uri = nodes[1].url;
    await next(ann.connect(), "connect");
    assert.equal(ann.recovered, true);
    await worker.starling.close({ window: 0 });
    send(10);
    await expectAll(emitter, [ann], range(20));
    const { io } = await startWorker(nodes, application, options);
    await eventually(() => io.sockets.sockets.get(ann.id)?.rooms.has("later"));
  });

  test("behind a balancer that loses responses, each event arrives and is stored once, in order", async () => {
    let count = 0;
    const balancer = createServer(async (request, response) => {
      const reply = await fetch(nodes[count++ % 3].admin + request.url, {
        method: "POST",
        body: await buffer(request),
      });
      const { problems } = await reply.json();
      if (count % 4 === 0) response.destroy();
      else response.writeHead(reply.status).end(JSON.stringify({ problems }));
    });
    const url = await listen(balancer);
    defer(() => balancer.close());
    const worker = await startWorker(nodes, application);
    const [clients, emitter] = [await members("chat:twice"), emitterAt(url)];
    for (const n of range(60)) {
      emitter.to(n % 2 ? "chat:twice" : []).emit("n", n);
      if (n % 2) await emitter.flush();
    }
    await expectAll(emitter, clients, range(60));
    await expectStored(worker, "chat:twice", range(30).map((n) => 2 * n + 1));
  });

  test("a script that emits and ends loses nothing, as an emitter or as a worker", async () => {
    await startWorker(nodes, application);
    const [clients, options] = [await members(), JSON.stringify({ url: nodes[0].admin, standby: true })];
    const create = `const io = new (require("starling-worker/emitter").Emitter)(${options});`;
    await script(`${create} for (let n = 0; n < 1000; n++) io.emit("n", n);`);
    await script(`const io = new (require("socket.io").Server)();
      require("starling-worker").useStarling(io, ${options}).then(() => {
        for (let n = 1000; n < 1050; n++) io.emit("n", n);
        process.exit();
      });`);
    await eventually(() => clients.every(({ events }) => events.length === 1050));
    for (const client of clients) assert.deepEqual(received(client, "n"), range(1050));
    await assert.rejects(script(`${create} io.emit("n"); process.exit();`), { code: 1, stderr: /await emitter.close/ });
  });

  for (const end of ["await io.close(); process.exit();", "io.close(() => process.exit());"]) {
    test(`a worker loses nothing of a large output at: ${end}`, async () => {
      await startWorker(nodes, application);
      const ann = await member(nodes[0]);
      const { stderr } = await script(`const io = new (require("socket.io").Server)();
        require("starling-worker").useStarling(io, { url: "${nodes[0].admin}" }).then(async () => {
          const padding = Buffer.alloc(500_000);
          for (let n = 0; n < 60; n++) io.to("nobody").emit("padding", padding);
          io.emit("last");
          ${end}
        });`);
      assert.doesNotMatch(stderr, /may be lost/);
      await eventually(() => ann.events.length === 1);
    });
  }

  test("a failure is reported with its cause, and later events are sent", async () => {
    const warnings = [];
    const options = { timeout: 50, maxBufferSize: 10, onWarning: ({ code }) => warnings.push(code) };
    const lost = emitterAt(`http://127.0.0.1:${await freePort()}`, options);
    lost.emit("n");
    assert.throws(() => lost.emit("n"), { code: "overflow" });
    await assert.rejects(lost.close(), /ECONNREFUSED/);
    assert.throws(() => lost.emit("n"), /closed/);
    await startWorker(nodes, application);
    const [clients, emitter] = [await members(), emitterAt(nodes[0].admin, { onWarning: options.onWarning })];
    emitter.emit("n", Buffer.alloc(9 << 20));
    emitter.emit("n", 1);
    await assert.rejects(emitter.flush(), /socketio.max_payload/);
    emitter.to("chat:large").emit("n", Buffer.alloc(2 << 20));
    await assert.rejects(emitter.flush(), /not stored/);
    assert.deepEqual(warnings, ["node_unreachable", "request_failed", "publish_failed"]);
    const valid = frames.bulkDisconnect({ namespace: "/", rooms: [], except: [] }, true);
    for (const invalid of [frames.stop(0), valid.subarray(0, 9)]) {
      const request = { method: "POST", body: Buffer.concat([valid, invalid]) };
      assert.equal((await fetch(`${nodes[0].admin}/api/workers/emit?emitter=1&batch=1`, request)).status, 400);
    }
    await expectAll(emitter, clients, [1]);
  });

  test("it goes on through another node when its own is killed, and reaches that one again", async () => {
    await harness.healed(nodes);
    const worker = await startWorker(nodes, application);
    const [clients, emitter] = [(await members("chat:kill")).slice(0, 2), emitterAt(nodes[2].admin)];
    let killed;
    clients[0].on("n", (n) => n === 50 && (killed = nodes[2].stop("SIGKILL")));
    for (const n of range(100)) {
      emitter.to(n % 2 ? "chat:kill" : []).emit("n", n);
      if (n % 10 === 9) await emitter.flush();
    }
    await expectAll(emitter, clients, range(100));
    await expectStored(worker, "chat:kill", range(50).map((n) => 2 * n + 1));
    await killed;
    await nodes[2].start();
    await harness.healed(nodes);
    await expectAll(emitter, [await member(nodes[2])], []);
  });

  test("the clients of a node that was declared down recover what they have missed", async () => {
    await harness.healed(nodes);
    await startWorker(nodes, application, { server: { connectionStateRecovery: {} } });
    const [ann, emitter] = [await connect(nodes[2], { reconnection: true }), emitterAt(nodes[0].admin)];
    await expectAll(emitter, [ann], []);
    const thaw = harness.freeze(nodes[2]);
    await eventually(async () => (await nodes[0].cluster()).members.some(({ state }) => state === "down"));
    for (const n of range(5)) emitter.emit("n", n);
    await emitter.flush();
    ann.io.uri = nodes[1].url;
    thaw();
    await next(ann, "connect");
    assert.equal(ann.recovered, true);
    await expectAll(emitter, [ann], range(5));
  });
});
