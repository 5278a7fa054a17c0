// Moves between workers never cost a client its connection, and a worker that refuses every client is contained.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { Socket } from "node:net";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Releaser } from "../../../worker/js/dist/session/release.js";
import { starling as program } from "../../support/cluster.mjs";
import * as harness from "../../support/workers/harness.mjs";

const { connect, eventually, next, range } = harness;

/** A worker with `resume`, whose middleware admits a socket if `admits(socket)`. `ended` lists real disconnects. */
async function start(nodes, admits = () => true, options = {}) {
  const ended = [];
  const setUp = (io) => {
    for (const namespace of [io.of("/"), io.of("/admin")]) {
      namespace.use((socket, proceed) => proceed(admits(socket) ? undefined : new Error("refused")));
      namespace.on("connection", (socket) => {
        socket.data.user ??= socket.handshake.auth.user;
        socket.on("user", (reply) => reply(socket.data.user));
        socket.on("disconnect", (reason) => reason === "server shutting down" || ended.push(socket.data.user));
      });
    }
  };
  const worker = await harness.startWorker(nodes, setUp, { resume: true, ...options });
  await harness.readyOnAllNodes(worker);
  return { ...worker, ended, users: () => [...worker.io.sockets.sockets.values()].map(({ data }) => data.user) };
}

const connectUsers = (node, count) => Promise.all(range(count).map((user) => connect(node, { auth: { user } })));
const isEven = ({ handshake }) => handshake.auth.user % 2 === 0;

async function assertServed(clients) {
  const users = await Promise.all(clients.map((client) => client.timeout(20_000).emitWithAck("user")));
  assert.deepEqual(
    users,
    clients.map(({ auth }) => auth.user),
  );
}

describe("a worker that is added", () => {
  const nodes = harness.sharedNodes(1);

  test("gets only connections that it admits, also beside a broken one, and no client notices", async () => {
    const old = await start(nodes);
    const clients = await connectUsers(nodes[0], 40);
    let checks = 0;
    // It accepts each trial, and then refuses the real move.
    const seen = new Set();
    const fickle = await start(nodes, ({ id }) => ++checks && !seen.delete(id) && seen.add(id));
    const [partial, broken] = [await start(nodes, isEven), await start(nodes, () => false)];
    await eventually(() => partial.users().length >= 8 && checks > seen.size);
    await assertServed(clients);
    assert.ok(partial.users().every((user) => user % 2 === 0));
    assert.deepEqual([broken.users(), fickle.users(), old.ended], [[], [], []]);
    assert.ok((await nodes[0].metric("starling_worker_trials_refused_total")) > 0);
  });
});

describe("a deploy", () => {
  const nodes = harness.sharedNodes(1);

  test("moves the connections that a broken version refuses to a healthy worker", async () => {
    const old = await start(nodes);
    const clients = await connectUsers(nodes[0], 6);
    const admin = clients[0].io.socket("/admin", { auth: { user: "admin" } });
    await next(admin, "connect");
    const healthy = await start(nodes);
    // It admits one of the two sockets of the first connection.
    const broken = await start(nodes, ({ nsp }) => nsp.name === "/admin");
    await old.starling.close({ window: 0 });
    await assertServed([...clients, admin]);
    assert.deepEqual([healthy.users().length, old.ended, broken.ended], [6, [], []]);
  });
});

describe("a deploy that refuses some clients", () => {
  const nodes = harness.sharedNodes(1);

  test("reports each session that the next worker refuses to the old one, once", async () => {
    const old = await start(nodes);
    const clients = await connectUsers(nodes[0], 6);
    const successor = await start(nodes, isEven);
    await old.starling.close({ window: 0 });
    assert.deepEqual([old.ended.sort(), successor.ended], [[1, 3, 5], []]);
    await assertServed(clients.filter((_, user) => user % 2 === 0));
  });
});

describe("a deploy with resume and recover", () => {
  const nodes = harness.sharedNodes(1);

  test("recovers a session whose move was refused", async () => {
    const old = await start(nodes, undefined, { recover: true });
    const client = await connect(nodes[0], { auth: { user: 1 }, reconnection: true });
    old.io.emit("first");
    await next(client, "first");
    let checks = 0;
    await start(nodes, () => ++checks > 1, { recover: true });
    await Promise.all([next(client, "connect"), old.starling.close({ window: 0 })]);
    assert.ok(client.recovered);
  });

  test("recovers the last data of a session whose connection ends while its worker releases it", async () => {
    const old = await start(nodes, undefined, { recover: true });
    const client = await connect(nodes[0], { auth: { user: "before" }, reconnection: true, reconnectionDelay: 200 });
    old.io.emit("first");
    await next(client, "first");
    const { data } = old.io.sockets.sockets.get(client.id);
    const { release } = Releaser.prototype;
    // The node sees the end of the connection before the worker's last `SAVE`.
    Releaser.prototype.release = function (...parameters) {
      Releaser.prototype.release = release;
      data.user = "after";
      client.io.engine.transport.ws.terminate();
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300);
      return release.apply(this, parameters);
    };
    await start(nodes, undefined, { recover: true });
    await Promise.all([next(client, "connect"), old.starling.close({ window: 0 })]);
    assert.deepEqual([client.recovered, await client.emitWithAck("user")], [true, "after"]);
  });
});

describe("a node that drains during a move", () => {
  const nodes = harness.sharedNodes(2);

  test("keeps a session recoverable while the new worker's handler joins a room", async (t) => {
    const old = await start(nodes, undefined, { recover: true });
    const client = await connect(nodes[1], { auth: { user: 1 } });
    old.io.emit("first");
    await next(client, "first");
    const connects = t.mock.method(Socket.prototype, "connect");
    const { io } = await start(nodes, undefined, { recover: true });
    const links = connects.mock.calls.map((call) => call.this);
    const joinLate = async (socket) => {
      await sleep(100);
      // The node closes the connection while the `JOIN` is still on its way.
      for (const link of links) link.cork();
      socket.join("late");
      const disconnected = next(socket, "disconnect");
      nodes[1].child.kill("SIGTERM");
      await disconnected;
      for (const link of links) link.uncork();
    };
    let handlers = 0;
    io.on("connection", (socket) => (++handlers === 1 ? joinLate(socket) : undefined));
    await Promise.all([next(client, "disconnect"), old.starling.close({ window: 0 })]);
    client.io.uri = nodes[0].url;
    await next(client.connect(), "connect");
    assert.deepEqual([client.recovered, io.sockets.adapter.rooms.get("late")], [true, new Set([client.id])]);
  });
});

describe("a worker that refuses every client", () => {
  const nodes = harness.sharedNodes(1);
  const status = () => spawnSync(program(), ["status", "--admin", nodes[0].admin], { encoding: "utf8" }).stdout;

  async function countAdmitted(count) {
    let admitted = 0;
    for (const user of range(count))
      admitted += await connect(nodes[0], { auth: { user } }).then(
        () => 1,
        () => 0,
      );
    return admitted;
  }

  test("gets no more than its share, and is reported until it admits one", async () => {
    let works = false;
    await Promise.all([start(nodes), start(nodes)]);
    await connectUsers(nodes[0], 40);
    const broken = await start(nodes, () => works);
    assert.ok((await countAdmitted(30)) >= 20);
    assert.match(status(), new RegExp(`DEGRADED: the worker ${broken.starling.id} .* refuses every new client`));
    assert.equal(await nodes[0].metric("starling_workers_refusing"), 1);
    works = true;
    assert.equal(await countAdmitted(3), 3);
    assert.match(status(), /HEALTHY/);
  });

  test("is not confused with an application that refuses bad logins", async () => {
    await Promise.all([start(nodes, isEven), start(nodes, isEven)]);
    assert.equal(await countAdmitted(30), 15);
    assert.match(status(), /HEALTHY/);
  });
});
