// A log that cannot be written, or that is not read, costs log lines and nothing else.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { ask, connect, freshRoom, publish } from "../support/client.mjs";
import { clusterFor } from "../support/configured.mjs";
import { message, readiness, stored } from "../support/store.mjs";
import { until } from "../support/wait.mjs";

const DROPPED = "starling_log_lines_dropped_total";

test("a node whose stderr is closed recovers from a disk failure and keeps the messages that it accepted", async (t) => {
  const { nodes: [node] } = await clusterFor(t, 1);
  const [room, socket] = [freshRoom(), await connect(node.url)];
  const limit = (bytes) => execFileSync("prlimit", [`--fsize=${bytes}:`, `--pid=${node.pid}`]);
  const isOpen = async () => (await readiness(node)).store_open === "ok";
  node.child.stderr.destroy();
  limit(0);
  assert.equal((await ask(socket, "room:publish", { room, event: "m", args: message(room, 1) })).code, "timeout");
  await until(async () => !(await isOpen()), 20_000, () => "the failure to be reported");
  limit("unlimited");
  await until(isOpen, 20_000, () => "the store to recover");
  await publish(socket, room, "m", message(room, 2));
  assert.ok((await node.metric(DROPPED)) > 0);
  assert.equal((await node.stop()).code, 0);
  await node.start();
  assert.deepEqual((await stored(await connect(node.url), room)).map((item) => item.n), [1, 2]);
});

test("nodes whose log is not read go on serving, and report the dropped lines afterwards", async (t) => {
  const { nodes: [node] } = await clusterFor(t, 2, { STARLING_LOG__FILTER: "trace,sled=off" });
  const [room, socket] = [freshRoom(), await connect(node.url)];
  node.child.stderr.pause();
  let reported = false;
  try {
    const overflows = async () => {
      await publish(socket, room, "m", ["x".repeat(50_000)]);
      return (await node.metric(DROPPED)) > 0;
    };
    await until(overflows, 60_000, () => "the queue of the log to overflow");
    await publish(socket, room, "m", [1]);
  } finally {
    node.child.stderr.on("data", (text) => (reported ||= text.includes("log lines were dropped"))).resume();
  }
  await until(() => reported, 20_000, () => "the report of the dropped lines");
});
