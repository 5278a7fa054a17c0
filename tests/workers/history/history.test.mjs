// History for late joiners and connection state recovery, with two workers on three nodes.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import * as harness from "../../support/workers/harness.mjs";

const { connect, connectTo, eventually, next, range, received, seeEachOther, startTwoWorkers, startWorker } = harness;

describe("history and recovery", () => {
  const nodes = harness.sharedNodes(3);

  test("a client continues from the position of its last event, and history pages backwards", async () => {
    const [worker, room] = [await startWorker(nodes), "chat:positions"];
    const { io, starling } = worker;
    const [[ann, first], [bob, second]] = [await connectTo(worker, nodes[0]), await connectTo(worker, nodes[1])];
    io.to(room).emit("n", 0);
    await starling.join(first, room, { last: 5, positions: true });
    io.to(room).emit("n", 1);
    await eventually(() => received(ann, "n").length === 2);
    assert.deepEqual(
      ann.events.map(([name]) => name),
      ["room:position", "n", "room:position", "n"],
    );
    const { epoch, offset: since } = received(ann, "room:position").at(-1);
    for (const n of range(3, 2)) io.to(room).emit("n", n);
    await starling.join(second, room, { since, epoch });
    await eventually(() => received(bob, "n").includes(4));
    assert.deepEqual(
      bob.events,
      range(3, 2).map((n) => ["n", n]),
    );
    const pages = [await starling.history(room, { last: 2 })];
    do pages.push(await starling.history(room, { before: pages.at(-1).events[0].offset, epoch, limit: 2 }));
    while (pages.at(-1).more);
    assert.deepEqual(
      pages.map(({ events }) => events.flatMap(({ args }) => args)),
      [[3, 4], [1, 2], [0]],
    );
  });

  test("late joiners get old events and then live ones, in one order and with no gap or repeat", async () => {
    const workers = await startTwoWorkers(nodes);
    const joins = [];
    let stopped = false;
    for (const { io, starling } of workers) {
      io.on("connection", (socket) => joins.push(starling.join(socket, "chat:late", { last: 20 })));
    }
    const traffic = workers.map(async ({ io }, worker) => {
      let sent = 0;
      for (; sent < 20 || !stopped; sent++) {
        io.to("chat:late").emit("message", `${worker}:${sent}`);
        if (sent >= 19) await sleep(4);
      }
      return sent;
    });
    const clients = [];
    try {
      await eventually(async () => (await workers[0].starling.history("chat:late", { last: 20 })).events.length === 20);
      for (const index of range(9)) clients.push(await connect(nodes[index % 3]));
      await Promise.all(joins);
    } finally {
      stopped = true;
    }
    const [first, second] = await Promise.all(traffic);
    const results = await Promise.all(joins);
    for (const [index, client] of clients.entries()) {
      const { count, offset, complete } = results[index];
      // Stored events that the client's node has not yet received from their worker follow live, so few may precede the join.
      assert.deepEqual([count, complete], [Math.min(20, offset), true]);
      await eventually(() => client.events.length >= first + second - offset + count);
      assert.equal(client.events.length, first + second - offset + count);
      assert.deepEqual(client.events, clients[0].events.slice(-client.events.length));
    }
    for (const [worker, sent] of [first, second].entries()) {
      const own = received(clients[0], "message").filter((text) => text.startsWith(`${worker}:`));
      assert.deepEqual(
        own,
        range(own.length, sent - own.length).map((n) => `${worker}:${n}`),
      );
    }
  });

  test("history is read in pages, and a join continues from an offset", async () => {
    const [a, b] = await startTwoWorkers(nodes);
    for (const n of range(5)) a.io.to("chat:pages").emit("message", n, Buffer.from([n]));
    const { epoch, events } = await a.starling.history("chat:pages", { last: 4 });
    assert.deepEqual(
      events.map(({ event, args }) => [event, ...args]),
      range(4, 1).map((n) => ["message", n, Buffer.from([n])]),
    );
    const page = await b.starling.history("chat:pages", { since: events[0].offset, epoch, limit: 2 });
    assert.deepEqual(page, { epoch, events: events.slice(1, 3), more: true, gap: false });
    const [ann, socket] = await connectTo(b, nodes[2]);
    const joined = b.starling.join(socket, "chat:pages", { since: events[1].offset, epoch });
    assert.ok(socket.rooms.has("chat:pages"));
    socket.emit("after");
    assert.deepEqual(await joined, { epoch, offset: events[3].offset, count: 2, complete: true });
    await eventually(() => ann.events.length === 3);
    assert.deepEqual(
      ann.events.map(([event, n]) => n ?? event),
      [3, 4, "after"],
    );
  });

  test("a join takes its place among the worker's other operations", async () => {
    const worker = await startWorker(nodes);
    const [ann, socket] = await connectTo(worker, nodes[0]);
    for (const room of range(10).map((n) => `chat:order:${n}`)) {
      worker.io.to(room).emit("too old");
      worker.io.to(room).emit("old");
      const joined = worker.starling.join(socket, room, { last: 1 });
      socket.emit("direct");
      worker.io.to(room).emit("live");
      await next(ann, "live");
      assert.deepEqual(ann.events.splice(0).flat(), ["old", "direct", "live"]);
      const { count, offset } = await joined;
      assert.deepEqual({ count, offset }, { count: 1, offset: 2 });
    }
  });

  test("a join is refused for a mistake, and is harmless for a client that has left", async () => {
    const worker = await startWorker(nodes);
    const { io, starling } = worker;
    let inMiddleware;
    io.use((socket, proceed) => {
      inMiddleware = assert.rejects(starling.join(socket, "chat:a", { last: 1 }), /not in middleware/).finally(proceed);
    });
    const [, socket] = await connectTo(worker, nodes[0]);
    await inMiddleware;
    await assert.rejects(starling.join(socket, "plain", { last: 1 }), /workers.history is \["chat:\*"\]/);
    await assert.rejects(starling.history("chat:a", { since: 1 }), { code: "invalid_argument" });
    const interrupted = starling.join(socket, "chat:a", { last: 1 });
    socket.disconnect(true);
    assert.equal((await interrupted).count, 0);
    assert.deepEqual(await starling.join(socket, "chat:a", { last: 1 }), { count: 0, complete: false });
  });

  const recovering = { server: { connectionStateRecovery: {} } };

  /** A client of `worker` in two rooms that has received one event, and whose transport has then been closed. */
  async function interruptedClient(worker) {
    const [ann, socket] = await connectTo(worker, nodes[0]);
    socket.join(["red", "chat:recover"]);
    socket.data.name = "ann";
    socket.emit("n", 0);
    await next(ann, "n");
    ann.io.engine.close();
    await next(socket, "disconnect");
    return { ann, id: socket.id };
  }

  async function reconnect(client, node) {
    client.io.uri = node.url;
    await next(client.connect(), "connect");
  }

  test("a session is restored on a worker that started later and on another node, under live traffic", async () => {
    const old = await startWorker(nodes, undefined, recovering);
    const { ann, id } = await interruptedClient(old);
    old.io.to("red").emit("n", 1);
    old.io.to("blue").emit("n", "not in this room");
    old.io.except("red").emit("n", "excepted");
    const worker = await startWorker(nodes, undefined, recovering);
    await seeEachOther([old, worker]);
    await old.starling.close({ window: 0 });
    let [sent, stopped] = [2, false];
    const traffic = (async () => {
      for (; !stopped; await sleep(1)) worker.io.to(["red", "chat:recover", id][sent % 3]).emit("n", sent++);
    })();
    await reconnect(ann, nodes[1]).finally(() => (stopped = true));
    await traffic;
    const socket = worker.io.sockets.sockets.get(id);
    assert.deepEqual([ann.recovered, ann.id, socket.recovered, socket.data], [true, id, true, { name: "ann" }]);
    assert.deepEqual(socket.rooms, new Set([id, "red", "chat:recover"]));
    ann.on("question", (reply) => reply("yes"));
    assert.equal(await socket.emitWithAck("question"), "yes");
    assert.deepEqual(received(ann, "n"), range(sent));
    assert.deepEqual(worker.warnings, []);
  });

  test("the missed events of both workers are replayed, twice in a row", async () => {
    const workers = await startTwoWorkers(nodes, undefined, recovering);
    const { ann, id } = await interruptedClient(workers[0]);
    for (const round of [0, 1]) {
      for (const [index, { io }] of workers.entries()) io.to("red").emit(`worker ${index}`, round, Buffer.from([1]));
      await reconnect(ann, nodes[round + 1]);
      assert.ok(ann.recovered);
      await eventually(() => ann.events.length >= 3 + 2 * round);
      const socket = workers.map(({ io }) => io.sockets.sockets.get(id)).find(Boolean);
      ann.io.engine.close();
      await next(socket, "disconnect");
    }
    assert.deepEqual(
      [received(ann, "worker 0"), received(ann, "worker 1")],
      [
        [0, 1],
        [0, 1],
      ],
    );
  });

  test("a client whose offset is unknown gets a new session", async () => {
    const [worker] = await startTwoWorkers(nodes, undefined, recovering);
    const { ann, id } = await interruptedClient(worker);
    ann._lastOffset = "unknown0-1";
    await reconnect(ann, nodes[0]);
    assert.equal(ann.recovered, false);
    assert.notEqual(ann.id, id);
  });
});
