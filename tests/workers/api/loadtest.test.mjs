// The load generator against applications that run as workers.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { failedLoadtest } from "../../support/failed_loadtest.mjs";
import { loadtest } from "../../support/loadtest.mjs";
import { sharedNodes, startWorker } from "../../support/workers/harness.mjs";

const LOAD = ["--members", "12", "--rate", "20", "--duration", "500ms", "--transport", "websocket:1,upgrade:1,polling:1"];

describe("loadtest", () => {
  const nodes = sharedNodes(1);

  async function assertDelivers(args) {
    const { steps: [step] } = await loadtest("run broadcast", [nodes[0].url], [...LOAD, ...args]);
    assert.deepEqual([step.sent, step.delivered, step.foreign], [10, 120, 0]);
  }

  test("reports that the node has no worker", async () => {
    const { code, output } = await failedLoadtest(nodes[0].url, ["--plan", "0..100@1h, hold 1h"]);
    assert.match(output, /no worker is linked.*Start the application/);
    assert.equal(code, 3);
  });

  test("drives an application in which only members may publish", async () => {
    await startWorker(nodes, (io) => io.on("connection", (socket) => {
      socket.on("enter", (room, ack) => {
        socket.join(room);
        ack();
      });
      socket.on("post", (room, text) => socket.rooms.has(room) && io.to(room).emit("post", { from: socket.id, text }));
    }));
    await assertDelivers(["--dialect", "emit:enter,post", "--publishers-join"]);
  });

  test("drives an application that chooses the room itself", async () => {
    await startWorker(nodes, (io) => io.on("connection", (socket) => {
      socket.on("message", (text) => io.emit("message", { text }));
    }));
    await assertDelivers(["--dialect", "send:message"]);
  });
});
