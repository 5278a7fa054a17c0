// Applications name guests and rooms after a part of the socket id, so no part may be the same for all clients.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { closeOld, connectOld } from "../../support/old_client.mjs";
import { connect, defer, eventually, range, sharedNodes, startWorker } from "../../support/workers/harness.mjs";

describe("socket ids", () => {
  const nodes = sharedNodes(2, "socketio.allow_eio3 = true\nserver.shards = 1");

  for (const [name, open] of [["current", () => connect(nodes[0])], ["old", () => connectOld(nodes[0].url)]]) {
    test(`of ${name} clients vary in every character`, async () => {
      const ids = [];
      await startWorker(nodes, (io) => io.on("connection", ({ id }) => ids.push(id)), { server: { allowEIO3: true } });
      defer(closeOld);
      await Promise.all(range(16).map(open));
      await eventually(() => ids.length === 16);
      for (const position of range(20)) assert.ok(new Set(ids.map((id) => id[position])).size > 3, ids.join(" "));
    });
  }
});
