// With `recover`, clients miss and repeat nothing while workers and nodes are replaced.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import * as harness from "../../support/workers/harness.mjs";

const { connect, eventually, next, range, received } = harness;

/** Half of the time for which a node reads a connection that it has closed. */
const STALL_MS = 1000;

/** Middleware, the sign-in and each message wait for a database, so that every stop meets some of them running. */
function chat(io) {
  io.use((_socket, proceed) => setTimeout(proceed, 30));
  io.on("connection", (socket) => {
    socket.on("sign in", async (user) => {
      await sleep(30);
      socket.join(["floor", user]);
      socket.emit("signed in");
    });
    socket.on("say", async (text) => {
      await sleep(60);
      io.to("floor").emit("said", text);
      socket.emit("echo", text);
    });
  });
}

describe("recover", () => {
  const nodes = harness.sharedNodes(3);
  const start = (setUp = chat, options = {}) =>
    harness.startWorker(nodes, setUp, { recover: true, url: nodes.map(({ admin }) => admin), ...options });

  test("deploys and a roll of the nodes at the same time lose and repeat nothing", async () => {
    await harness.healed(nodes);
    const [handled, late] = [new Set(), new Set()];
    const setUp = (io) => chat(io.on("connection", (socket) => socket.on("say", (text) => handled.add(text))));
    let worker = await start(setUp);
    const clients = range(6).map((n) => {
      const client = harness.client(nodes[n % 3], { reconnection: true });
      let attempts = n;
      client.io.on("reconnect_attempt", () => (client.io.uri = nodes[++attempts % 3].url));
      return client.on("connect", () => client.emit("sign in", `user ${n}`));
    });
    await eventually(() => clients.every((client) => received(client, "signed in").length > 0));
    const sent = clients.map(() => []);
    let lastTurn = performance.now();
    const timer = setInterval(() => {
      const turn = performance.now();
      // The client discards what it has not written when its transport ends.
      for (const [n, client] of clients.entries())
        if (client.connected && client.io.engine.transport.ws.readyState === 1 && client.io.engine.transport.writable)
          client.emit("say", sent[n][sent[n].push(`${n}.${sent[n].length}`) - 1]);
      // After a stall of this process, timers run before the clients read that their connections have long ended.
      if (performance.now() - lastTurn > STALL_MS) for (const texts of sent) late.add(texts.at(-1));
      lastTurn = turn;
    }, 40);
    harness.defer(() => clearInterval(timer));
    for (const [at, node] of nodes.entries()) {
      const [old, successor] = [worker, await start(setUp)];
      const restart = node.stop().then(() => node.start());
      await Promise.all([restart, at === 0 ? old.io.close() : old.starling.close({ window: 300 })]);
      worker = successor;
      await harness.healed(nodes);
    }
    await eventually(() => clients.every((client) => client.connected));
    clearInterval(timer);
    const due = (texts) => texts.filter((text) => handled.has(text) || !late.has(text)).toSorted();
    const isComplete = (client, n) =>
      received(client, "said").length >= due(sent.flat()).length &&
      received(client, "echo").length >= due(sent[n]).length;
    await eventually(() => clients.every(isComplete)).catch(() => {});
    assert.deepEqual([...handled].toSorted(), due(sent.flat()));
    for (const [n, client] of clients.entries()) {
      assert.deepEqual(received(client, "said").toSorted(), due(sent.flat()));
      assert.deepEqual(received(client, "echo").toSorted(), due(sent[n]));
    }
  });

  test("sessions keep their unreceived events when two nodes stop at once", async () => {
    const [stopping, staying] = [nodes.slice(0, 2), nodes[2]];
    const { io } = await start();
    const clients = await Promise.all(range(12).map((n) => connect(stopping[n % 2], { transports: ["websocket"] })));
    for (const client of clients) {
      client.io.engine.transport.ws.pause();
      io.sockets.sockets.get(client.id).emit("n", 0);
    }
    await Promise.all(stopping.map((node) => node.stop()));
    for (const client of clients) {
      const { ws } = client.io.engine.transport;
      client.io.engine.close();
      ws.terminate();
      client.io.uri = staying.url;
    }
    await eventually(() => clients.every((client) => !client.connected));
    await Promise.all(clients.map((client) => next(client.connect(), "connect")));
    const recovered = clients.filter((client) => client.recovered);
    await Promise.all(stopping.map((node) => node.start()));
    await harness.healed(nodes);
    assert.equal(recovered.length, clients.length);
    await eventually(() => clients.every((client) => received(client, "n").length === 1));
  });

  test("a recovery that is in middleware when its worker stops is repeated by the next one", async () => {
    const waiting = [];
    const old = await start((io) =>
      io.use((socket, proceed) => (socket.recovered ? waiting.push(proceed) : proceed())),
    );
    const ann = await connect(nodes[0], { reconnection: true });
    ann.io.engine.close();
    await eventually(() => waiting.length === 1);
    old.io.emit("n", 0);
    const { io } = await start();
    const closed = old.starling.close({ window: 0 });
    waiting[0]();
    await closed;
    io.emit("n", 1);
    await eventually(() => received(ann, "n").length >= 2);
    assert.deepEqual([ann.recovered, received(ann, "n")], [true, [0, 1]]);
  });

  test("with resume too, a connection that cannot be resumed is recovered", async () => {
    const old = await start(chat, { resume: true });
    const ann = await connect(nodes[0], { reconnection: true });
    const { id } = ann;
    const { io } = await start();
    ann.once("disconnect", () => io.to(id).emit("n", 0));
    await old.starling.close({ window: 0 });
    await eventually(() => received(ann, "n").length === 1);
    assert.deepEqual([ann.recovered, ann.id], [true, id]);
  });
});
