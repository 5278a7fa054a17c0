// `cargo xtask trial expired-rooms`: publishes one message to each of many rooms on three nodes, and waits until the nodes
// have given back the memory. Owners and replicas remember each publish for up to half an hour, to recognize a resend.

import assert from "node:assert/strict";
import { parseArgs } from "node:util";
import { startCluster } from "../support/cluster.mjs";
import { tryOn } from "../support/trial.mjs";
import { residentBytes } from "../support/usage.mjs";
import { pause } from "../support/wait.mjs";

const rooms = Number(parseArgs({ options: { rooms: { type: "string" } } }).values.rooms);
const SETTINGS = { STARLING_STORE__HISTORY__TTL: "10s" };
const BATCH = 1000;
/** Enough to open every slot, whose state a node keeps. */
const FIRST_ROOMS = 50_000;
const MINUTES_MAX = 35;
const GROWTH_MAX = 1.25;

/** @typedef {import("../support/cluster.mjs").Node} Node */

/** @type {(nodes: Node[], prefix: string, count: number) => Promise<void>} */
async function publish(nodes, prefix, count) {
  for (let first = 0; first < count; first += BATCH) {
    let calls = Array.from({ length: BATCH }, (_, index) => ({ method: "publish", params: { room: `${prefix}-${first + index}`, event: "paid" } }));
    while (calls.length > 0) {
      const results = await (await nodes[(first / BATCH) % nodes.length].ask("/api/batch", JSON.stringify(calls))).json();
      assert.deepEqual(results.filter(({ code }) => code && code !== "overloaded"), []);
      calls = calls.filter((_, index) => results[index].code);
      await pause(results.find(({ code }) => code)?.retry_ms ?? 0);
    }
  }
}

/** Prints the memory of the nodes, and returns the largest heap. @type {(nodes: Node[], when: string) => Promise<number>} */
async function report(nodes, when) {
  const heaps = await Promise.all(nodes.map((node) => node.metric("starling_heap_allocated_bytes")));
  const [heap, resident] = [heaps, nodes.map(({ pid }) => residentBytes(pid))].map((all) => all.map((bytes) => Math.round(bytes / 1e6)).join(", "));
  console.log(`${when}: heap ${heap} MB; resident ${resident} MB`);
  return Math.max(...heaps);
}

await tryOn(await startCluster(3, [], SETTINGS), async ({ nodes }) => {
  await publish(nodes, "first", FIRST_ROOMS);
  await pause(45_000);
  const start = await report(nodes, "at the start");
  await publish(nodes, "order", rooms);
  for (let minutes = 0; (await report(nodes, `${minutes} min after ${rooms} rooms`)) > GROWTH_MAX * start; minutes++) {
    assert(minutes < MINUTES_MAX, `a heap is still more than ${GROWTH_MAX} times as large as at the start`);
    await pause(60_000);
  }
});
