// Instances with few clients serve them, and each other's broadcasts, on their first shard.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { descendants, wakeUps } from "../../support/usage.mjs";
import { connect, createChat, members } from "./chat.mjs";

await isolate();

const ROUNDS = 500;
/** An upper bound on the wake-ups that a shard's timers cause, even in the first seconds of a cluster. */
const TIMERS_PER_SECOND = 30;

test("a broadcast in a cluster with few clients wakes only the first shard of each node", async (t) => {
  const { service, machines } = await createChat(t, 2);
  const env = { STARLING_SERVER__SHARDS: "3" };
  const instances = await Promise.all(machines.map((machine) => service.start(machine, { env }).ready()));
  await members(instances[0], 2);
  const clients = await Promise.all(instances.flatMap((instance) => Array.from({ length: 8 }, () => connect(instance))));
  const pids = instances.flatMap(({ program: { child } }) => [child.pid, ...descendants(child.pid)]);
  const count = () => [/^shard-0$/, /^shard-[12]$/].map((name) => pids.reduce((sum, pid) => sum + wakeUps(pid, name), 0));

  const [before, start] = [count(), performance.now()];
  for (let round = 0; round < ROUNDS; round++) {
    clients[round % clients.length].emit("text", round);
    await Promise.all(clients.map((client) => once(client, "text")));
  }
  const [first, further] = count().map((now, at) => now - before[at]);
  const byTimers = (4 * TIMERS_PER_SECOND * (performance.now() - start)) / 1000;
  assert.ok(first > ROUNDS && further - byTimers < ROUNDS / 2, `${first} wake-ups of the first shards, and ${further} of the others`);
});
