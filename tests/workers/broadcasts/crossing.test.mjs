// A worker changes a socket's rooms before it has read another worker's opposite change.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import * as harness from "../../support/workers/harness.mjs";

const { connectTo, eventually, received } = harness;

describe("a socket's worker and its node agree on its rooms", () => {
  const nodes = harness.sharedNodes(1);

  for (const [other, own, isMember] of [["socketsLeave", "join", true], ["socketsJoin", "leave", false]]) {
    test(`after a ${own} that crosses a ${other} without an effect`, async () => {
      const [worker, sender] = await harness.startTwoWorkers(nodes);
      const [client, socket] = await connectTo(worker, nodes[0]);
      if (!isMember) await socket.join("team");
      sender.io.in(socket.id)[other]("team");
      // This turn writes that operation. The pause lets the node apply it before either worker reads.
      await new Promise(setImmediate);
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 200);
      await socket[own]("team");
      worker.io.to("team").emit("news", "team");
      worker.io.emit("news", "all");
      await eventually(() => received(client, "news").includes("all"));
      assert.equal(socket.rooms.has("team"), received(client, "news").includes("team"));
    });
  }
});
