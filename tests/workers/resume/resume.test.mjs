// Connections that outlive their worker.

import assert from "node:assert/strict";
import { beforeEach, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import * as harness from "../../support/workers/harness.mjs";

const { connect, eventually, next, post, range, received } = harness;

describe("resume", () => {
  const nodes = harness.sharedNodes(3);
  const start = (setUp, options) => harness.startWorker(nodes, setUp, { resume: true, ...options });
  const serve = (handler, options) => start((io) => io.on("connection", handler), options);
  const held = () => nodes[0].metric("starling_worker_connections_held");

  // A client of the previous test may have sent its DISCONNECT when no worker was left to handle it.
  beforeEach(async () => {
    const isEmpty = async () =>
      (await Promise.all(nodes.map((node) => node.metric("starling_sockets")))).every((n) => n === 0);
    if (await isEmpty()) return;
    const { starling } = await start();
    await eventually(isEmpty);
    await starling.close();
  });

  async function socketAt(worker, client) {
    const { sockets } = worker.io.of(client.nsp);
    await eventually(() => sockets.has(client.id));
    return sockets.get(client.id);
  }

  test("deploys keep every event, ack and broadcast, in order", async () => {
    const reasons = new Set();
    const handler = async (socket) => {
      if (socket.recovered) await sleep(20);
      else socket.join("chat:deploy");
      socket.on("disconnect", (reason) => reasons.add(reason));
      socket.on("step", async (n, reply) => {
        socket.nsp.to("chat:deploy").emit(socket.id, n);
        await sleep(30);
        reply((socket.data.count = (socket.data.count ?? -1) + 1));
      });
    };
    let worker = await serve(handler);
    const transports = [["websocket"], ["polling"]];
    const clients = await Promise.all(range(6).map((n) => connect(nodes[n % 3], { transports: transports[n % 2] })));
    const acks = clients.map(() => []);
    let sent = 0;
    const timer = setInterval(() => {
      clients.forEach((each, at) => each.emit("step", sent, (count) => acks[at].push(count)));
      sent++;
    }, 25);
    harness.defer(() => clearInterval(timer));
    for (const overlap of [true, false, true]) {
      const successor = overlap ? await serve(handler) : undefined;
      await (overlap ? worker.starling.close() : worker.io.close());
      worker = successor ?? (await serve(handler));
      const before = sent;
      await eventually(() => acks.every(({ length }) => length > before));
    }
    clearInterval(timer);
    await eventually(() => clients.every((each, at) => acks[at].length >= sent && each.events.length >= 6 * sent));
    for (const counts of acks) assert.deepEqual(counts, range(sent));
    for (const each of clients) for (const { id } of clients) assert.deepEqual(received(each, id), range(sent));
    assert.deepEqual([...reasons], ["server shutting down"]);
  });

  test("every socket of a connection keeps its id, handshake, rooms and data, and runs the middleware", async () => {
    const seen = [];
    const setUp = (io) => {
      for (const namespace of [io.sockets, io.of(/^\/team-\d+$/)])
        namespace.use((socket, go) => go(void seen.push(socket.recovered)));
    };
    const options = { server: { connectionStateRecovery: { skipMiddlewares: true } } };
    const old = await start(setUp, options);
    const ann = await connect(nodes[0], { auth: { token: "t" }, query: { v: "1" } });
    const team = ann.io.socket("/team-7", { auth: { token: "u" } });
    harness.defer(() => team.disconnect());
    await next(team, "connect");
    const view = ({ id, handshake, rooms, data }) => ({ id, handshake, rooms: new Set(rooms), data });
    const before = [];
    for (const each of [ann, team]) {
      const socket = await socketAt(old, each);
      socket.join([7, "", "a"]);
      // Socket.IO reads the clock for each of these, whereas a move derives `time` from `issued`.
      Object.assign(socket.handshake, { issued: 5000, time: String(new Date(5000)) });
      socket.data = { at: new Date(5), tags: new Set([each.nsp]), bytes: Buffer.from([1]), big: 1n };
      before.push(view(socket));
    }
    const successor = await start(setUp, options);
    await old.starling.close();
    await eventually(() => seen.length === 4);
    assert.deepEqual([view(await socketAt(successor, ann)), view(await socketAt(successor, team))], before);
    assert.deepEqual(seen, [false, false, true, true]);
  });

  test("after a crash the node holds the connection, which stays in its rooms", async () => {
    const old = await harness.startProcess(nodes, "old", { resume: true });
    const ann = await connect(nodes[0]);
    await ann.emitWithAck("keep", "news", { cart: 3 });
    await ann.emitWithAck("saved");
    old.kill("SIGKILL");
    await eventually(async () => (await held()) === 1);
    const reply = ann.emitWithAck("data");
    await post(nodes[1], "publish", { room: "news", event: "news", args: [1] });
    await eventually(() => received(ann, "news").length === 1);
    await serve((socket) => socket.on("data", (ack) => ack(socket.data)));
    assert.deepEqual(await reply, { cart: 3 });
    await eventually(async () => (await held()) === 0);
  });

  test("a crash directly after a join keeps the data that its handler has set", async () => {
    const old = await harness.startProcess(nodes, "old", { resume: true });
    const ann = await connect(nodes[0]);
    await ann.emitWithAck("keep", "news", { room: "news" });
    // The `keep` handler acks before it ends, so only a second round trip proves that it has ended.
    await ann.emitWithAck("worker");
    old.kill("SIGKILL");
    await eventually(async () => (await held()) === 1);
    await serve((socket) => socket.on("data", (ack) => ack(socket.data)));
    assert.deepEqual(await ann.emitWithAck("data"), { room: "news" });
  });

  test("a late ack for the old worker does not reach the new one", async () => {
    const [answers, callbacks] = [[], []];
    const handler = (socket) => socket.emit("question", (answer) => answers.push(answer));
    const old = await serve(handler);
    harness.client(nodes[0]).on("question", (reply) => callbacks.push(reply));
    await eventually(() => callbacks.length === 1);
    await serve(handler);
    await old.starling.close();
    await eventually(() => callbacks.length === 2);
    callbacks[0]("late");
    callbacks[1]("right");
    await eventually(() => answers.length > 0);
    assert.deepEqual(answers, ["right"]);
  });

  for (const [what, prepare, setUp] of [
    ["namespace middleware refuses it", () => {}, (io) => io.use((_socket, go) => go(new Error("expired")))],
    ["its data is circular", (socket) => (socket.data.self = socket.data), () => {}],
  ]) {
    test(`a client loses only its transport if ${what}`, async () => {
      const old = await serve(prepare);
      const ann = await connect(nodes[0]);
      ann.on("connect_error", assert.fail);
      await start(setUp);
      const [[reason]] = await Promise.all([next(ann, "disconnect"), old.starling.close()]);
      assert.equal(reason, "transport close");
    });
  }

  test("a client that was refused does not recover its session past the middleware", async () => {
    const options = { server: { connectionStateRecovery: {} } };
    const old = await start(undefined, options);
    const ann = await connect(nodes[0], { reconnection: true });
    await start((io) => io.use((_socket, go) => go(new Error("banned"))), options);
    const [[error]] = await Promise.all([next(ann, "connect_error"), old.starling.close()]);
    assert.equal(error.message, "banned");
  });

  test("changes during the new worker's middleware apply, and an open CONNECT is repeated", async () => {
    const waiting = [];
    const old = await serve((socket) => socket.join(["private", socket.handshake.auth.name]));
    const [ann, bob] = [
      await connect(nodes[0], { auth: { name: "ann" } }),
      await connect(nodes[0], { auth: { name: "bob" } }),
    ];
    const entered = new Promise((resolve) => old.io.use(resolve));
    const cat = harness.client(nodes[0]);
    await entered;
    const { io } = await start((server) => server.use((socket, go) => waiting.push(go) && socket.join("checked")));
    await old.starling.close();
    await eventually(() => waiting.length === 3);
    io.in("ann").socketsLeave("private");
    io.in("bob").disconnectSockets();
    await next(bob, "disconnect");
    for (const go of waiting) go();
    await eventually(() => cat.connected && io.sockets.sockets.size === 2 && !io.sockets.adapter.rooms.has("private"));
    io.to("private").emit("n", 0);
    io.to("checked").emit("n", 1);
    await eventually(() => ann.events.length > 0);
    assert.deepEqual(ann.events, [["n", 1]]);
  });

  test("a resumed socket gets no history twice", async () => {
    const old = await start();
    const ann = await connect(nodes[0]);
    for (const room of ["chat:old", "chat:new"]) old.io.to(room).emit("message", room);
    await old.starling.join(await socketAt(old, ann), "chat:old", { last: 9 });
    const successor = await start();
    await old.starling.close();
    for (const room of ["chat:old", "chat:new"])
      await successor.starling.join(await socketAt(successor, ann), room, { last: 9 });
    await eventually(() => received(ann, "message").includes("chat:new"));
    assert.deepEqual(received(ann, "message"), ["chat:old", "chat:new"]);
  });

  test("connections spread onto a new worker, except one whose handler is running", async () => {
    let finish;
    const old = await serve((socket) => socket.on("slow", (reply) => (finish = reply)));
    const clients = await Promise.all(range(12).map(() => connect(nodes[0])));
    const slow = clients[0].emitWithAck("slow");
    await eventually(() => finish);
    const before = await old.io.fetchSockets();
    const { io } = await start();
    await eventually(() => io.sockets.sockets.size >= 6);
    assert.ok(old.io.sockets.sockets.has(clients[0].id));
    finish("done");
    assert.equal(await slow, "done");
    assert.ok(clients.every((each) => each.connected));
    for (const socket of before) socket.disconnect();
    await eventually(() => clients.every((each) => !each.connected));
  });
});

describe("resume without a successor", () => {
  const nodes = harness.sharedNodes(1, 'workers.resume_timeout = "1s"');

  test("the connection closes after workers.resume_timeout, and never goes to a worker without resume", async () => {
    const old = await harness.startWorker(nodes, undefined, { resume: true });
    const ann = await connect(nodes[0]);
    await harness.startWorker(nodes, (io) => io.on("connection", assert.fail));
    const [[reason]] = await Promise.all([next(ann, "disconnect"), old.starling.close()]);
    assert.equal(reason, "transport close");
    const timeouts = () => nodes[0].metric("starling_worker_moves_total", { result: "timeout" });
    await eventually(timeouts);
    assert.equal(await timeouts(), 1);
  });
});
