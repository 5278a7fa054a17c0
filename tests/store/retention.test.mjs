// What leaves the store's files: unreadable history when the store is full, and deleted history at once.

import assert from "node:assert/strict";
import { test } from "node:test";
import { range } from "../support/client.mjs";
import { clusterFor } from "../support/configured.mjs";
import { saved } from "../support/scratch.mjs";
import { filesWith, fill, history, label, replicated } from "../support/stored_files.mjs";
import { until } from "../support/wait.mjs";

const CONFIG = `
[store]
max_bytes = "16MiB"
history = { size = 3, ttl = "1day" }
[[namespace]]
name = "/"
[[namespace]]
name = "/recovering"
recovery = true
`;

test("a busy room evicts neither a quiet room nor what recovery needs", async (t) => {
  const { nodes: [node] } = await clusterFor(t, 1, {}, ["--config", saved(CONFIG)]);
  await fill(node, "quiet", 3);
  await fill(node, "missed", 10, { namespace: "/recovering" });
  for (let round = 0; round < 5; round += 1) {
    await fill(node, "busy", 20, { bytes: 250_000 });
    await until(async () => (await node.metric("starling_store_queue_bytes")) === 0, 30_000, () => "the store to catch up");
  }
  assert.deepEqual((await history(node, "quiet")).numbers, range(0, 3));
  assert.deepEqual((await history(node, "busy")).numbers, range(17, 20));
  await node.stop();
  assert.equal(filesWith(node, label("missed", 0)).length, 1);
});

test("deleted history leaves the files of a running node and of one that returns", async (t) => {
  const cluster = await clusterFor(t, 2);
  const [running, absent] = cluster.nodes;
  await fill(running, "private", 3, { bytes: 0 });
  await fill(running, "other", 3);
  await replicated(cluster.nodes, "private", 2);
  await absent.stop();
  const holds = (node) => filesWith(node, "<private#").length > 0;
  assert.ok(holds(absent));
  assert.equal((await running.ask("/api/rooms/private/history", undefined, undefined, "DELETE")).status, 200);
  await absent.start();
  await until(() => !cluster.nodes.some(holds), 60_000, () => "the erasure");
  assert.deepEqual(await history(absent, "other"), { numbers: range(0, 3), gap: false });
});
