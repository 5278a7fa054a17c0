// A reader pages through messages of several epochs, each time from the position of its last item.

import assert from "node:assert/strict";
import { test } from "node:test";
import { formed, starling, startCluster } from "../support/cluster.mjs";
import { saved } from "../support/scratch.mjs";
import { until } from "../support/wait.mjs";

const WAIT_MS = 60_000;
const SETTINGS = 'auth.anonymous = true\nstore.sync_namespaces = ["/"]\n[[namespace]]\nname = "/"';
const ALL = Array.from({ length: 15 }, (_, n) => n);

/** Repeats a call while the room has no owner. */
async function call(node, path, body) {
  let response;
  await until(async () => (response = await node.ask(path, JSON.stringify(body))).ok, WAIT_MS, () => `${path}, not ${response.status}`);
  return response.json();
}

const page = (node, query) => call(node, `/api/rooms/log/history?${new URLSearchParams(query)}`);

async function readFrom(node, item, reverse) {
  const items = [item];
  for (let complete = false; !complete && items.length <= ALL.length; ) {
    const { offset: since, epoch } = items.at(-1);
    const next = await page(node, { limit: 2, reverse, since, epoch });
    assert.equal(Boolean(next.gap), !reverse && epoch !== next.epoch);
    items.push(...next.items);
    complete = next.complete;
  }
  return items.map(({ args }) => args[0]);
}

for (const size of [1, 2]) {
  test(`pages lead through two crashes of all ${size} nodes, in both directions`, async (t) => {
    const { nodes, stop } = await startCluster(size, ["--config", saved(SETTINGS)]);
    t.after(stop);
    for (const n of ALL) {
      if (n === 5 || n === 10) {
        await Promise.all(nodes.map((node) => node.stop("SIGKILL")));
        await Promise.all(nodes.map((node) => node.start()));
        await formed(nodes);
      }
      await call(nodes[0], "/api/publish", { room: "log", event: "n", args: [n], id: `n${n}` });
    }
    const { items } = await page(nodes[0], {});
    assert.equal(new Set(items.map(({ epoch }) => epoch)).size, 3);
    for (const node of nodes) {
      assert.deepEqual(await readFrom(node, items.at(-1), true), ALL.toReversed());
      assert.deepEqual(await readFrom(node, items[0], false), ALL);
      const lost = await page(node, { limit: 1, reverse: true, since: items[4].offset + 1, epoch: items[4].epoch });
      assert.deepEqual([lost.gap, lost.items], [true, items.slice(-1)], "a position that the crash has lost");
    }
  });
}

test("pages lead backwards through a partition, on each side and after the merge", async (t) => {
  const { nodes, lines, stop } = await startCluster(2, ["--config", saved(SETTINGS)], {}, starling(), 1);
  t.after(stop);
  const publish = (node, n) => call(node, "/api/publish", { room: "log", event: "n", args: [n], id: `n${n}` });
  /** @type {(node: object, expected: number[]) => Promise<number>} Returns the number of epochs that it has read. */
  const readBack = async (node, expected) => {
    let items;
    const stored = async () => (items = (await page(node, {})).items).map(({ args }) => args[0]).join();
    await until(async () => (await stored()) === expected.join(), WAIT_MS, () => `${expected} in ${JSON.stringify(items)}`);
    assert.deepEqual(await readFrom(node, items.at(-1), true), expected.toReversed());
    return new Set(items.map(({ epoch }) => epoch)).size;
  };
  const [before, during] = [ALL.slice(0, 5), ALL.slice(5)];
  for (const n of before) await publish(nodes[0], n);
  await until(async () => (await call(nodes[0], "/api/rooms/log")).replica_whole, WAIT_MS, () => "two copies of the room");

  lines.forEach((line) => line.set({ cut: true }));
  const isAlone = async (node) => (await node.cluster()).links.every(({ state }) => state !== "up");
  for (const node of nodes) await until(() => isAlone(node), WAIT_MS, () => `${node.name} to lose its link`);
  for (const n of during) {
    await publish(nodes[n % 2], n);
    // The merge sorts by milliseconds.
    const stamped = Date.now();
    await until(() => Date.now() > stamped, WAIT_MS, () => "the next millisecond");
  }
  const epochs = await Promise.all(nodes.map((node, side) => readBack(node, [...before, ...during.filter((n) => n % 2 === side)])));
  assert.ok(Math.max(...epochs) > 1, "a side has begun a new epoch");

  lines.forEach((line) => line.set({}));
  for (const node of nodes) await readBack(node, ALL);
});
