// The bridge follows a Redis Sentinel to its primary, or reports why it cannot.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { test } from "node:test";
import { createClient } from "redis";
import { connect, received } from "./lib/client.mjs";
import { clusterFor } from "./lib/configured.mjs";
import { freePort } from "./lib/ports.mjs";
import { Redis } from "./lib/redis.mjs";
import { folder, saved } from "./lib/scratch.mjs";
import { until } from "./lib/wait.mjs";

const WAIT_MS = 60_000;
const PASSWORD = "not-the-default";

/** Starts a Sentinel with these lines of configuration, and a node that is bridged to it. */
async function bridged(t, lines) {
  const port = await freePort();
  const child = spawn("redis-server", [saved(["bind 127.0.0.1", `port ${port}`, ...lines, ""].join("\n")), "--sentinel"], { stdio: "ignore" });
  t.after(() => child.kill("SIGKILL"));
  const file = saved(`
auth.anonymous = true
bridge.redis = { url = "redis://127.0.0.1:${port}", password_file = "${saved(PASSWORD)}", mode = "both" }
[[namespace]]
name = "/"
`);
  const { nodes: [node] } = await clusterFor(t, 1, {}, ["--config", file]);
  return { node, port };
}

const monitor = (name, port) => [`sentinel monitor ${name} 127.0.0.1 ${port} 1`, `sentinel auth-pass ${name} ${PASSWORD}`];

/** Emits through `redis` until the socket receives an event. */
async function carries(redis, socket, event) {
  const [emitter, events] = [await redis.emitter(), received(socket, event)];
  await until(() => (emitter.emit(event, 1), events.length > 0), WAIT_MS, () => `${event} through the bridge`);
}

test("the bridge uses the Sentinel's primary, and the next one after a failover", async (t) => {
  const [first, second] = [await Redis.start(folder, PASSWORD, ["unused"]), await Redis.start(folder, PASSWORD, ["unused"])];
  t.after(() => Promise.all([first.stop(), second.stop()]));
  const { node, port } = await bridged(t, monitor("main", first.port));
  const socket = await connect(node.url);
  await carries(first, socket, "before");
  assert.equal(await node.metric("starling_bridge_up"), 1);

  // The steps of a failover, without the Sentinel's own long waits.
  const sentinel = await createClient({ socket: { port } }).connect();
  await sentinel.sendCommand(["SENTINEL", "REMOVE", "main"]);
  await sentinel.sendCommand(["SENTINEL", "MONITOR", "main", "127.0.0.1", String(second.port), "1"]);
  await sentinel.close();
  await (await first.client()).sendCommand(["REPLICAOF", "127.0.0.1", String(second.port)]);
  await carries(second, socket, "after");
});

for (const [lines, reason] of [
  [[], /Sentinel that monitors no primary/],
  [[`requirepass ${PASSWORD}`, ...monitor("a", await freePort()), ...monitor("b", await freePort())], /Sentinel that monitors several primaries \((a, b|b, a)\)/],
  [monitor("a", await freePort()), /Sentinel that reports the primary redis:\S+ which cannot be used/],
  [[`user default on >${PASSWORD} allchannels +@all -sentinel`], /Sentinel that does not allow SENTINEL MASTERS/],
]) {
  test(`the bridge is down, with the reason ${reason.source}`, async (t) => {
    const { node } = await bridged(t, lines);
    let report;
    await until(async () => reason.test((report = await (await node.ask("/readyz")).text())), WAIT_MS, () => `${reason}, not ${report}`);
    assert.equal(await node.metric("starling_bridge_up"), 0);
  });
}
