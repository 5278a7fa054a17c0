// A worker's packets reach clients compressed, by each route that a node has for them.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { connectTo, eventually, next, sharedNodes, startWorker } from "../../support/workers/harness.mjs";

describe("a node that compresses", () => {
  const nodes = sharedNodes(1, "compression.enabled = true");

  test("keeps the order of direct events, broadcasts and multicasts", async () => {
    const worker = await startWorker(nodes, (io) => io.on("connection", (socket) => socket.join(["a", "b"])));
    const [client, socket] = await connectTo(worker, nodes[0]);
    const [small, large] = ["x".repeat(5_000), "y".repeat(100_000)];
    const routes = [socket, worker.io.to("a"), worker.io.to(["a", "b"])];
    const sent = routes.flatMap((route, index) => [small, large].map((text) => [route, `${index}${text}`]));
    for (const [route, text] of sent) route.emit("m", text);
    await eventually(() => client.events.length === sent.length);
    assert.deepEqual(client.events, sent.map(([, text]) => ["m", text]));
    assert.ok(client.io.engine.transport.ws._socket.bytesRead < 5_000);

    client.emit("up", large);
    assert.deepEqual(await next(socket, "up"), [large]);
  });
});
