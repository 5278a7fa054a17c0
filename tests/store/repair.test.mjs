// A damaged message is repaired from the other copy. Without one, reads, copies and exports report the hole.

import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { afterEach, test } from "node:test";
import { range } from "../support/client.mjs";
import { formed, startCluster, starling } from "../support/cluster.mjs";
import { damage, dataDir, filesWith, fill, history, label, replicated } from "../support/stored_files.mjs";
import { until } from "../support/wait.mjs";

const WHOLE = { numbers: range(0, 5), gap: false };
const HOLED = { numbers: [0, 1, 3, 4], gap: true };

let cluster;
afterEach(() => cluster?.stop());

async function filled(size, rooms) {
  cluster = await startCluster(size);
  for (const room of rooms) await fill(cluster.nodes[0], room, 5);
  if (size > 1) await replicated(cluster.nodes, rooms.at(-1), 4);
  return cluster.nodes;
}

test("two nodes repair each other's copy, during a read and without one", async () => {
  const nodes = await filled(2, ["read", "unread"]);
  await Promise.all(nodes.map((node) => node.stop()));
  for (const room of ["read", "unread"]) for (const [at, node] of nodes.entries()) await damage(node, room, 1 + at);
  await Promise.all(nodes.map((node) => node.start()));
  await formed(nodes);
  for (const node of nodes) assert.deepEqual(await history(node, "read"), WHOLE);
  for (const [at, node] of nodes.entries()) {
    await until(async () => (await node.metric("starling_store_repaired_messages_total")) === 2, 60_000, () => "the repairs");
    assert.equal(await node.metric("starling_store_damaged_messages"), 0);
    assert.equal(filesWith(node, label("unread", 1 + at)).length, 1);
  }
});

test("nodes that all lose their catalog keep their history", async () => {
  const nodes = await filled(2, ["room"]);
  await Promise.all(nodes.map((node) => node.stop()));
  for (const store of nodes.map((node) => join(dataDir(node), "history"))) {
    rmSync(join(store, readdirSync(store).find((name) => name.startsWith("catalog-"))), { recursive: true });
  }
  await Promise.all(nodes.map((node) => node.start()));
  await formed(nodes);
  await replicated(nodes, "room", 4);
  for (const node of nodes) assert.deepEqual(await history(node, "room"), WHOLE);
});

test("a backfill from the only copy passes the notice of its hole on", async () => {
  const [source, target] = await filled(2, ["room"]);
  await target.stop();
  rmSync(dataDir(target), { recursive: true });
  await damage(source, "room", 2);
  await target.start();
  await formed(cluster.nodes);
  await replicated(cluster.nodes, "room", 4);
  await source.stop();
  assert.deepEqual(await history(target, "room"), HOLED);
});

test("a single node reports a hole, also after an export and an import", async () => {
  const [node] = await filled(1, ["room", "all"]);
  await node.stop();
  await damage(node, "room", 2);
  for (const n of range(0, 5)) await damage(node, "all", n);
  await node.start();
  assert.deepEqual(await history(node, "room"), HOLED);
  assert.deepEqual(await history(node, "all"), { numbers: [], gap: true });
  await node.stop();
  const files = [join(cluster.folder, "export.jsonl"), "--data-dir", dataDir(node)];
  const exported = spawnSync(starling(), ["history", "export", ...files], { encoding: "utf8" });
  assert.equal(exported.status, 1);
  assert.match(exported.stderr, /lacks 6 damaged messages/);
  rmSync(dataDir(node), { recursive: true });
  execFileSync(starling(), ["history", "import", ...files]);
  await node.start();
  assert.deepEqual(await history(node, "room"), HOLED);
});
