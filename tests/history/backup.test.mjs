// `starling history backup` and `restore`, between running clusters.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { call, forget, items, publish, remove, replace, values, WAIT_MS } from "../support/api.mjs";
import { backup, history, restore } from "../support/backup.mjs";
import { freshRoom, range } from "../support/client.mjs";
import { starling, startCluster } from "../support/cluster.mjs";
import { clusterFor } from "../support/configured.mjs";
import { until } from "../support/wait.mjs";

const [long, ...short] = range(0, 9).map(freshRoom);
const [edited, deleted, large] = short;
const rooms = [long, ...short];
let source, older, newer;

const everything = (node) => Promise.all(rooms.map((room) => items(node, room)));
const contents = async (node) => (await everything(node)).map((room) => room.map(({ args, time_ms }) => [args, time_ms]));

before(async () => {
  source = await startCluster(3);
  const { nodes, folder } = source;
  [older, newer] = [join(folder, "older"), join(folder, "newer")];
  // Several pages, in which messages from different nodes share a millisecond.
  await Promise.all(range(0, 12).map((n) => publish(nodes[n % 3], long, range(0, 50).map((m) => `${n}.${m}`.padEnd(1_500)))));
  const [positions] = await Promise.all(short.map((room) => publish(nodes[0], room, [1, 2, 3])));
  await publish(nodes[0], large, ["x".repeat(900_000)]);
  assert.equal((await backup(nodes[1], older)).messages, 625);
  await remove(nodes[0], positions[0]);
  await replace(nodes[0], positions[1], "two");
  await forget(nodes[0], deleted);
  await Promise.all(short.map((room) => publish(nodes[0], room, [4])));
  writeFileSync(newer, execFileSync(starling(), ["history", "backup", "-", "--admin", nodes[2].admin], { maxBuffer: 1e8, stdio: "pipe" }));
});
after(() => source.stop());

test("an old backup changes nothing in the cluster that it came from", async () => {
  const [node] = source.nodes;
  const expected = await everything(node);
  assert.deepEqual(await restore(node, older), { messages: 625, added: 0, present: 625, expired: 0 });
  assert.deepEqual(await everything(node), expected);
  assert.deepEqual([await values(node, edited), await values(node, deleted)], [["two", 3, 4], [4]]);
});

for (const size of [1, 2]) {
  test(`an old and a new backup go before the messages of a cluster of ${size}, with their order and times`, async (t) => {
    const { nodes: [node] } = await clusterFor(t, size);
    await Promise.all(rooms.map((room) => publish(node, room, ["own"])));
    const own = await contents(node);
    for (const file of [older, newer]) await restore(node, file);
    assert.deepEqual(await contents(node), (await contents(source.nodes[0])).map((room, at) => [...room, ...own[at]]));
    const expected = await everything(node);
    for (const file of [older, newer]) assert.equal((await restore(node, file)).added, 0);
    assert.deepEqual(await everything(node), expected);
  });
}

test("a restore continues after it was killed together with a node", async (t) => {
  const { nodes } = await clusterFor(t, 3);
  const first = restore(nodes[0], newer);
  const ended = first.catch(() => {});
  await until(async () => (await call(nodes[0], `rooms/${long}/history?limit=1`)).offset > 0, WAIT_MS, () => "the first batch");
  first.child.kill("SIGKILL");
  const { owner } = await call(nodes[0], `rooms/${long}`);
  await Promise.all([ended, nodes.find(({ name }) => name === owner).stop("SIGKILL")]);
  const node = nodes.findLast(({ name }) => name !== owner);
  await restore(node, newer);
  assert.deepEqual(await contents(node), await contents(source.nodes[0]));

  const again = join(source.folder, "again");
  await backup(node, again);
  assert.equal((await restore(source.nodes[0], again)).added, 0, "a message keeps its identity in every cluster");
});

test("the target's history.size keeps the newest messages, also when a restore is repeated", async (t) => {
  const { nodes: [node] } = await clusterFor(t, 1, { STARLING_STORE__HISTORY__SIZE: "3" });
  await publish(node, long, ["own"]);
  const { messages, added, excess } = await restore(node, newer);
  assert.equal(added + excess, messages);
  assert.ok(excess >= 598, `${excess} are beyond the size`);
  assert.deepEqual(await restore(node, newer), { messages, added: 0, present: added, expired: 0, excess });
  assert.deepEqual(await values(node, long), [...(await values(source.nodes[0], long)).slice(-2), "own"]);
});

test("a truncated or damaged file restores nothing, and an intact one can also be imported", async (t) => {
  const [{ nodes: [node] }, text, file] = [await clusterFor(t, 1), readFileSync(older, "utf8"), join(source.folder, "bad")];
  const at = text.lastIndexOf('"frame":"') + 20;
  for (const [content, stderr] of [
    [text.slice(0, at), /line 626 is cut short/],
    [text.slice(0, text.lastIndexOf("\n{") + 1), /no end line/],
    [text.slice(0, at) + (text[at] === "A" ? "B" : "A") + text.slice(at + 1), /line 626 is damaged/],
  ]) {
    writeFileSync(file, content);
    await assert.rejects(restore(node, file), { code: 1, stderr });
  }
  assert.deepEqual((await everything(node)).flat(), []);
  await assert.rejects(backup(node, older), { code: 1, stderr: /exists/ });
  assert.equal((await history("import", older, "--data-dir", join(source.folder, "imported"))).messages, 625);
});

test("a backup reports that two nodes are absent", async () => {
  const [node, ...others] = source.nodes;
  await Promise.all(others.map((other) => other.stop("SIGKILL")));
  await assert.rejects(backup(node, join(source.folder, "partial")), { code: 4, stderr: /only 1 of 3 nodes/ });
});
