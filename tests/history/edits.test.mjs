// Removing and replacing single messages through the HTTP API.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { attempt, call, items, publish, remove, replace, settled, values, WAIT_MS } from "../support/api.mjs";
import { connect, freshRoom, gets, join, range, received } from "../support/client.mjs";
import { formed } from "../support/cluster.mjs";
import { clusterFor } from "../support/configured.mjs";
import { filesWith } from "../support/stored_files.mjs";
import { until } from "../support/wait.mjs";

const firstArguments = (list) => list.map(({ args }) => args[0]);
const erased = (nodes) => until(() => nodes.every((node) => filesWith(node, "secret").length === 0), WAIT_MS, () => "the erasure");

for (const size of [1, 3]) {
  test(`edits change no other position and leave no gap in a cluster of ${size}`, async (t) => {
    const [{ nodes }, room] = [await clusterFor(t, size, { STARLING_STORE__HISTORY__SIZE: "6" }), freshRoom()];
    const members = await Promise.all(nodes.map(({ url }) => connect(url)));
    const [live, gaps] = ["m", "room:gap"].map((event) => members.map((member) => received(member, event)));
    for (const member of members) await join(member, room);
    const at = await publish(nodes[0], room, range(0, 5));
    const before = await items(nodes[0], room);
    await Promise.all([1, 2, 4].flatMap((n) => [remove(nodes.at(-1), at[n]), attempt(nodes[0], "history/replace", { ...at[n], event: "m" })]));
    await replace(nodes[0], at[3], "three");
    await remove(nodes[0], at[4]);
    for (const position of [at[1], { ...at[0], offset: 999 }, { ...at[0], epoch: "AAAAAAAAAAE" }, { ...at[0], room: "other" }]) {
      assert.equal((await attempt(nodes[0], "history/replace", { ...position, event: "m" })).code, "not_found");
    }
    assert.deepEqual(await items(nodes[0], room), [before[0], { ...before[3], args: ["three"] }]);
    await publish(nodes[0], room, [5]);
    for (const [index, node] of nodes.entries()) {
      await gets(live[index], 6);
      assert.deepEqual([live[index], gaps[index]], [range(0, 6), []]);
      for (const [from, reverse, expected] of [[0, false, "three"], [2, false, "three"], [3, true, 0], [2, true, 0]]) {
        const page = await call(node, `rooms/${room}/history?limit=1&since=${at[from].offset}&epoch=${at[0].epoch}&reverse=${reverse}`);
        assert.deepEqual([firstArguments(page.items), page.gap], [[expected], undefined]);
      }
      const last = await join(await connect(node.url), room, { history: { last: 3 } });
      const since = await join(await connect(node.url), room, { history: { since: at[0].offset, epoch: at[0].epoch } });
      assert.deepEqual([firstArguments(last.history), firstArguments(since.history), since.recovered], [[0, "three", 5], ["three", 5], true]);
    }
  });
}

test("edits reach a node that was absent, survive a failover, and erase the old bytes", async (t) => {
  const [{ nodes }, rooms] = [await clusterFor(t, 3), range(0, 12).map(freshRoom)];
  const positions = await Promise.all(rooms.map((room) => publish(nodes[0], room, ["secret 0", "secret 1", 2])));
  await Promise.all(positions.map((at) => replace(nodes[0], at[1], "secret again")));
  await settled(nodes[0], rooms);
  await nodes[2].stop();
  assert.notDeepEqual(filesWith(nodes[2], "secret 0"), []);
  await Promise.all(positions.flatMap((at) => [remove(nodes[0], at[0]), replace(nodes[1], at[1], 1)]));
  const expected = await Promise.all(rooms.map((room) => items(nodes[0], room)));
  assert.deepEqual(expected.map(firstArguments), rooms.map(() => [1, 2]));
  await nodes[2].start();
  await formed(nodes);
  await settled(nodes[0], rooms);
  await erased(nodes);
  await nodes[0].stop("SIGKILL");
  assert.deepEqual(await Promise.all(rooms.map((room) => items(nodes[2], room))), expected);
});

test("edits stay in force when their disk merges with an older copy", async (t) => {
  const [{ nodes: [old, current] }, rooms] = [await clusterFor(t, 2), range(0, 6).map(freshRoom)];
  const positions = await Promise.all(rooms.map((room) => publish(old, room, ["secret 0", "secret 1", 2])));
  await settled(old, rooms);
  await old.stop();
  await Promise.all(positions.flatMap((at) => [remove(current, at[0]), replace(current, at[1], 1)]));
  await current.stop();
  const started = old.start();
  await until(() => old.ask("/api/cluster/bootstrap", "{}").then(({ ok }) => ok, () => false), WAIT_MS, () => "the admin port");
  await started;
  await Promise.all(rooms.map((room) => publish(old, room, [3])));
  assert.equal((await values(old, rooms[0]))[0], "secret 0");
  await current.start();
  let found;
  const isMerged = async () => (found = await Promise.all(rooms.map((room) => values(old, room)))).every((it) => isDeepStrictEqual(it, [1, 2, 3]));
  await until(isMerged, WAIT_MS, () => `the merge, not ${JSON.stringify(found)}`);
  await erased([old, current]);
});
