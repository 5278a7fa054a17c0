// The reports and exit codes of `starling history` state what a reader finds.

import assert from "node:assert/strict";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { call, forget, items, publish, values, WAIT_MS } from "../support/api.mjs";
import { backup, history, restore } from "../support/backup.mjs";
import { clusterFor } from "../support/configured.mjs";
import { fleet } from "../support/fleet.mjs";
import { saved } from "../support/scratch.mjs";
import { damage, dataDir, fill } from "../support/stored_files.mjs";
import { pause, until } from "../support/wait.mjs";

test("a backup has only the newest history.size messages, of small and of large slots", async (t) => {
  const { nodes: [node], folder } = await clusterFor(t, 1, { STARLING_STORE__HISTORY__SIZE: "3" });
  await fill(node, "small", 5, { bytes: 10 });
  await fill(node, "large", 20, { bytes: 900_000 });
  const file = join(folder, "newest");
  assert.equal((await backup(node, file)).messages, 6);
  const lines = readFileSync(file, "utf8").trim().split("\n").map((line) => JSON.parse(line));
  const numbers = (name) => lines.filter(({ room }) => room === name).map(({ args }) => args[0]);
  assert.deepEqual([numbers("small"), numbers("large")], [[2, 3, 4], [17, 18, 19]]);
});

test("a restore into a full store counts what it has dropped, and fails", async (t) => {
  const [{ nodes: [from], folder }, { nodes: [node] }] = await Promise.all([clusterFor(t, 1), clusterFor(t, 1, { STARLING_STORE__MAX_BYTES: "16MiB" })]);
  const [file, names] = [join(folder, "much"), ["a", "b", "c", "d"]];
  await Promise.all(names.map((room) => fill(from, room, 45, { bytes: 100_000 })));
  await backup(from, file);
  const { code, stdout, stderr } = await restore(node, file).catch((error) => error);
  assert.equal(code, 4);
  assert.match(stderr, /store\.max_bytes/);
  const readable = (await Promise.all(names.map((room) => items(node, room)))).flat().length;
  assert.deepEqual(JSON.parse(stdout), { messages: 180, added: readable, present: 0, expired: 0, dropped: 180 - readable });
});

test("a restore after a reload has raised history.ttl is kept", async (t) => {
  const settings = (ttl) => `auth.anonymous = true\nstore.history.ttl = "${ttl}"\n[[namespace]]\nname = "/"`;
  const config = saved(settings("1s"));
  const [{ nodes: [from], folder }, { nodes: [node] }] = await Promise.all([clusterFor(t, 1), clusterFor(t, 1, {}, ["--config", config])]);
  const file = join(folder, "old");
  await publish(from, "a", [1, 2, 3]);
  await backup(from, file);
  await pause(1_000);
  assert.deepEqual(await restore(node, file), { messages: 3, added: 0, present: 0, expired: 3 });
  writeFileSync(config, settings("1h"));
  node.child.kill("SIGHUP");
  await until(() => node.log.some((line) => line.includes("store.history.ttl")), WAIT_MS, () => "the reload");
  // The store sweeps four times a second, and the command waits for longer before it counts.
  assert.deepEqual(await restore(node, file), { messages: 3, added: 3, present: 0, expired: 0 });
  assert.deepEqual(await values(node, "a"), [1, 2, 3]);
});

for (const size of [1, 2]) {
  test(`a backup of ${size} nodes names the rooms that have lost a message`, async (t) => {
    const { nodes, folder } = await clusterFor(t, size);
    for (const [room, count] of [["holed", 3], ["emptied", 1], ["repaired", 1], ["intact", 2]]) await fill(nodes[0], room, count);
    for (const node of nodes) await Promise.all([damage(node, "holed", 1), damage(node, "emptied", 0)]);
    if (size > 1) await damage(nodes[0], "repaired", 0);
    for (const node of nodes) {
      const { code, stdout, stderr } = await backup(node, join(folder, `of-${node.name}`)).catch((error) => error);
      assert.equal(code, 4);
      assert.match(stderr, /lacks damaged messages of 2 rooms, such as emptied in \/, holed in \//);
      const { messages, partial } = JSON.parse(stdout);
      assert.deepEqual({ messages, partial }, { messages: 5, partial: true });
    }
  });
}

test("an export and an import keep the epoch that a deletion gave a room", async (t) => {
  const { nodes: [node], folder } = await clusterFor(t, 1);
  const [{ epoch: first }] = await publish(node, "a", [1]);
  await forget(node, "a");
  await publish(node, "a", [2]);
  const [expected, file] = [await call(node, "rooms/a/history"), join(folder, "export")];
  await node.stop();
  await history("export", file, "--data-dir", dataDir(node));
  const imported = async () => {
    rmSync(dataDir(node), { recursive: true });
    await history("import", file, "--data-dir", dataDir(node));
    await node.start();
    const { epoch, items } = await call(node, "rooms/a/history");
    await node.stop("SIGKILL");
    return { epoch, items };
  };
  assert.deepEqual(await imported(), { epoch: expected.epoch, items: expected.items });
  writeFileSync(file, readFileSync(file, "utf8").replace(/"deletions":"[^"]*",|,"deletions":"[^"]*"/, ""));
  assert.notEqual((await imported()).epoch, first, "a file of an earlier version");
});

test("a backup counts crashed nodes that no seed lists", async (t) => {
  const { start, folder } = await fleet(t, 3);
  const node = await start(0, []);
  const present = async () => (await call(node, "history/slots", undefined, { retry: ["overloaded", "conflict"] })).nodes;
  const added = await Promise.all([start(1, [0]), start(2, [0])]);
  await node.until(async () => (await present()) === 3, "to see three nodes");
  await Promise.all(added.map((other) => other.stop("SIGKILL")));
  await node.until(async () => (await present()) === 1, "to be alone");
  await assert.rejects(backup(node, join(folder, "partial")), { code: 4, stderr: /only 1 of 3 nodes/ });
});
