// Broadcasts leave at once only for the nodes that may have recipients.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Interest } from "../../../worker/js/dist/link/interest.js";
import { Link } from "../../../worker/js/dist/link/link.js";
import * as harness from "../../support/workers/harness.mjs";

const { connectTo, eventually, range, received } = harness;

describe("interest", () => {
  const nodes = harness.sharedNodes(2);

  test("a worker knows the nodes of other workers' rooms, and forgets unused ones", async (t) => {
    const [, socket] = await connectTo(await harness.startWorker(nodes), nodes[1]);
    socket.join("early 🦜");
    const { io } = await harness.startWorker(nodes);
    const { mock } = t.mock.method(Link.prototype, "send");
    const woken = (room) => {
      mock.resetCalls();
      io.to(room).volatile.emit("probe");
      return String(mock.calls.flatMap((call) => (call.arguments[2] ? [] : call.this.name)));
    };
    socket.join("late");
    for (const room of ["early 🦜", "late", socket.id]) await eventually(() => woken(room) === nodes[1].name);
    socket.leave("late");
    socket.join(range(1100));
    await eventually(() => woken("late") === "");
    assert.deepEqual([woken("early 🦜"), woken(socket.id)], [nodes[1].name, nodes[1].name]);
  });

  test("a wrong hint loses and reorders nothing", async (t) => {
    const worker = await harness.startWorker(nodes);
    const [client, socket] = await connectTo(worker, nodes[0]);
    t.mock.method(Interest.prototype, "mayHave", () => false);
    for (const n of range(30)) {
      (n % 3 ? worker.io.to(socket.id) : socket).emit("n", n);
      await new Promise(setImmediate);
    }
    await eventually(() => client.events.length === 30);
    assert.deepEqual(received(client, "n"), range(30));
  });
});
