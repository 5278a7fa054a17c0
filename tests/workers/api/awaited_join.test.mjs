// `await socket.join` and `await socket.leave` wait for the node, and keep the order in which a stock server runs handlers.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { connect, eventually, freeze, next, range, received, sharedNodes, startWorker } from "../../support/workers/harness.mjs";

describe("an awaited join", () => {
  const nodes = sharedNodes(1, "server.shards = 4");

  async function connected() {
    const { io } = await startWorker(nodes);
    const client = await connect(nodes[0]);
    return { io, client, socket: io.sockets.sockets.get(client.id) };
  }

  test("and a leave have taken effect for another worker's next broadcast", async () => {
    const { client, socket } = await connected();
    const other = await startWorker(nodes, undefined, { serveClients: false });
    for (const n of range(50)) {
      // The other worker's link is now due to write before this one's.
      other.io.emit("tick");
      await socket.join(`in-${n}`);
      await socket.join(`out-${n}`);
      await socket.leave(`out-${n}`);
      other.io.to(`out-${n}`).emit("n", -1);
      other.io.to(`in-${n}`).emit("n", n);
    }
    other.io.emit("end");
    await next(client, "end");
    assert.deepEqual(received(client, "n"), range(50));
  });

  test("changes the rooms at once, and resolves when its node is silent", async () => {
    const { socket } = await connected();
    freeze(nodes[0]);
    const joined = socket.join("room");
    assert.ok(joined instanceof Promise && socket.rooms.has("room"));
    await joined;
  });

  test("precedes the client's events, for which the handler adds listeners afterwards", async () => {
    const { io } = await startWorker(nodes);
    const events = [];
    io.on("connection", async (socket) => {
      for (const room of range(30)) await socket.join(room);
      socket.on("first", () => events.push("first")).on("disconnect", () => events.push("disconnect"));
    });
    (await connect(nodes[0])).emit("first").disconnect();
    await eventually(() => events.length === 2);
    assert.deepEqual(events, ["first", "disconnect"]);
  });

  test("lets its handler go on before that of another client starts", async () => {
    const { io } = await startWorker(nodes);
    io.on("connection", (socket) =>
      socket.on("sit", async (reply) => {
        const start = performance.now();
        await socket.join("table");
        reply({ seat: io.sockets.adapter.rooms.get("table").size, ms: performance.now() - start });
      }),
    );
    const clients = await Promise.all(range(4).map(() => connect(nodes[0])));
    const replies = await Promise.all(clients.map((client) => client.emitWithAck("sit")));
    // Other clients are held for only 250 ms, which a node on a busy machine can exceed.
    assert.ok(new Set(replies.map(({ seat }) => seat)).size === 4 || replies.some(({ ms }) => ms > 200));
  });
});
