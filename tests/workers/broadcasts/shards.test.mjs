// A broadcast reaches only the shards that may have recipients, and no client can notice that.

import assert from "node:assert/strict";
import { readFileSync, readdirSync } from "node:fs";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import * as harness from "../../support/workers/harness.mjs";

const { connect, eventually, next, range, received } = harness;

/** How often each thread of a node has gone to sleep, by its id and name. */
function sleeps({ child }) {
  const tasks = `/proc/${child.pid}/task`;
  const parse = (thread) => /^Name:\s+(\S+).*^voluntary_ctxt_switches:\s+(\d+)/ms.exec(readFileSync(thread, "utf8"));
  return new Map(
    readdirSync(tasks).map((id) => {
      const [, name, count] = parse(`${tasks}/${id}/status`);
      return [`${name} ${id}`, Number(count)];
    }),
  );
}

async function countSleeps(node, during) {
  const [before, start] = [sleeps(node), performance.now()];
  await during();
  const counts = new Map([...sleeps(node)].map(([thread, count]) => [thread, count - before.get(thread)]));
  return { counts, ms: performance.now() - start };
}

describe("a node with many shards", () => {
  const nodes = harness.sharedNodes(1, "server.shards = 12\n");
  const start = (setUp, options) => harness.startWorker(nodes, setUp, options);
  const clients = (count) => Promise.all(range(count).map(() => connect(nodes[0])));
  /** Resolves when the node has read everything that this worker has sent. */
  const read = ({ io }) => io.to("nobody").timeout(20_000).emitWithAck("ignored");

  /** Breaks a client's transport, runs `meanwhile`, and recovers its session on a new connection. */
  async function recover(client, meanwhile = () => {}) {
    const closed = next(client, "disconnect");
    client.io.engine.transport.ws.terminate();
    await closed;
    await meanwhile();
    await next(client.connect(), "connect");
    assert.ok(client.recovered);
  }

  test("a request and its broadcast wake two threads at most", { skip: process.platform !== "linux" }, async () => {
    const ROUNDS = 1_500;
    await start((io) => io.on("connection", (socket) => socket.on("ping", () => io.to(socket.id).emit("pong"))));
    const [client] = await clients(24);
    const idle = await countSleeps(nodes[0], () => sleep(2_000));
    const busy = await countSleeps(nodes[0], async () => {
      for (let round = 0; round < ROUNDS; round++) await next(client.emit("ping"), "pong");
    });
    // Timers wake threads too, and the more often the longer a slow machine takes.
    const byTimers = (thread) => (idle.counts.get(thread) * busy.ms) / idle.ms;
    const woken = [...busy.counts].filter(([thread, count]) => count - byTimers(thread) > ROUNDS / 2);
    assert.ok(woken.length <= 2 && woken.every(([thread]) => thread.startsWith("shard-")), woken.join("; "));
  });

  test("a broadcast follows every kind of join at once", async () => {
    const { io, starling } = await start((io) =>
      io.on("connection", ({ id }) => io.to([id, "other"]).emit("in", "own room")),
    );
    io.use((socket, proceed) => proceed(void socket.join(`early ${socket.id}`)));
    io.on("connection", ({ id }) => io.to(`early ${id}`).emit("in", "middleware"));
    const all = await clients(24);
    for (const { id } of all) {
      const socket = io.sockets.sockets.get(id);
      socket.join(`plain ${id}`);
      io.to(`plain ${id}`).emit("in", "join");
      io.in(`plain ${id}`).socketsJoin(`bulk ${id}`);
      io.to(`bulk ${id}`).emit("in", "socketsJoin");
      void starling.join(socket, `chat:${id}`, { last: 1 });
      io.to([`chat:${id}`, "other"]).emit("in", "history");
      await read({ io });
    }
    io.emit("end");
    await eventually(() => all.every((client) => received(client, "end").length === 1));
    for (const client of all)
      assert.deepEqual(received(client, "in"), ["own room", "middleware", "join", "socketsJoin", "history"]);
  });

  test("a worker that reacts to another's message reaches the sockets that joined before it", async () => {
    const [one, two] = await harness.startTwoWorkers(nodes);
    two.io.on("joined", (room) => two.io.to(room).emit("n", room));
    const [client, socket] = await harness.connectTo(one, nodes[0]);
    const rooms = range(300).map(String);
    for (const room of rooms) {
      socket.join(room);
      one.io.serverSideEmit("joined", room);
      await next(client, "n");
    }
    assert.deepEqual(received(client, "n"), rooms);
  });

  test("rooms keep their members while thousands of others are forgotten", async () => {
    const { io } = await start();
    const [client] = await clients(1);
    const socket = io.sockets.sockets.get(client.id);
    socket.join("\u0001kept");
    for (const round of range(4)) {
      const rooms = range(1_100, 1_000 * round).map(String);
      socket.join(rooms);
      for (const room of [rooms[0], rooms.at(-1), "\u0001kept", socket.id]) {
        io.to(room).emit("n", room);
        assert.deepEqual(await next(client, "n"), [room]);
      }
      for (const room of rooms) socket.leave(room);
      // The node looks for unused rooms every 50 ms, and withdraws them 50 ms later.
      await new Promise((resolve) => setTimeout(resolve, 150));
    }
  });

  test("a recovery replays no broadcast from before the join", async () => {
    const [one, two] = await harness.startTwoWorkers(nodes, undefined, { recover: true });
    const [client, socket] = await harness.connectTo(one, nodes[0]);
    socket.emit("n", "first");
    await next(client, "n");
    two.io.to("room").emit("n", "early, from another worker");
    await read(two);
    one.io.to("room").emit("n", "early, from its own worker");
    socket.join("room");
    await read(one);
    await recover(client, () => two.io.to("room").emit("n", "missed"));
    await eventually(() => received(client, "n").includes("missed"));
    assert.deepEqual(received(client, "n"), ["first", "missed"]);
  });

  test("a client that recovers on a shard without members misses nothing of a busy room", async () => {
    const setUp = (io) => io.on("connection", (socket) => socket.join("busy"));
    const [one, two] = await harness.startTwoWorkers(nodes, setUp, { recover: true });
    const [client] = await clients(1);
    await Promise.all([one, two].map(read));
    let sent = 0;
    const timer = setInterval(() => [one, two][sent % 2].io.to("busy").emit(`from ${sent % 2}`, sent++), 1);
    harness.defer(() => clearInterval(timer));
    for (let round = 0; round < 25; round++) {
      await next(client, "from 1");
      await recover(client);
    }
    clearInterval(timer);
    await eventually(() => client.events.length >= sent).catch(() => {});
    for (const worker of [0, 1])
      assert.deepEqual(
        received(client, `from ${worker}`),
        range(sent).filter((n) => n % 2 === worker),
      );
  });
});
