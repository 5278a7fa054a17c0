// The bridge follows a Redis Sentinel to its primary, or reports why it cannot.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { networkInterfaces } from "node:os";
import { test } from "node:test";
import { createClient } from "redis";
import { connect, received } from "../support/client.mjs";
import { clusterFor } from "../support/configured.mjs";
import { freePort } from "../support/ports.mjs";
import { Redis } from "../support/redis.mjs";
import { folder, saved } from "../support/scratch.mjs";
import { until } from "../support/wait.mjs";

const WAIT_MS = 60_000;
const PASSWORD = "not-the-default";

/** Starts a Sentinel with these lines of configuration. */
async function startSentinel(t, host, port, lines) {
  const child = spawn("redis-server", [saved([`bind ${host}`, `port ${port}`, ...lines, ""].join("\n")), "--sentinel"]);
  t.after(() => child.kill("SIGKILL"));
  let log = "";
  child.stdout.on("data", (text) => (log += text));
  await until(() => log.includes("Sentinel ID"), WAIT_MS, () => `a Sentinel to start: ${log}`);
  return child;
}

/** Starts a Sentinel, and a node that is bridged to it. */
async function bridged(t, lines) {
  const port = await freePort();
  await startSentinel(t, "127.0.0.1", port, lines);
  return { node: await startNode(t, `127.0.0.1:${port}`), port };
}

async function startRedis(t) {
  const redis = await Redis.start(folder, PASSWORD, ["unused"]);
  t.after(() => redis.stop());
  return redis;
}

async function startNode(t, address) {
  const file = saved(`
auth.anonymous = true
bridge.redis = { url = "redis://${address}", password_file = "${saved(PASSWORD)}", mode = "both" }
[[namespace]]
name = "/"
`);
  const { nodes: [node] } = await clusterFor(t, 1, {}, ["--config", file]);
  return node;
}

const monitor = (name, port) => [`sentinel monitor ${name} 127.0.0.1 ${port} 1`, `sentinel auth-pass ${name} ${PASSWORD}`];

/** Emits through `redis` until the socket receives an event. */
async function carries(redis, socket, event) {
  const [emitter, events] = [await redis.emitter(), received(socket, event)];
  await until(() => (emitter.emit(event, 1), events.length > 0), WAIT_MS, () => `${event} through the bridge`);
}

test("the bridge uses the Sentinel's primary, and the next one after a failover", async (t) => {
  const [first, second] = [await startRedis(t), await startRedis(t)];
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

test("the bridge uses the promoted replica while another one still synchronizes", async (t) => {
  const servers = [await startRedis(t), await startRedis(t), await startRedis(t)];
  const [old, promoted, lagging] = await Promise.all(servers.map((redis) => redis.client()));
  await old.configSet("repl-diskless-sync-delay", "0");
  await promoted.configSet({ masterauth: PASSWORD, "repl-diskless-load": "swapdb" });
  await lagging.configSet({ masterauth: PASSWORD, "repl-diskless-load": "swapdb", "replica-priority": "0" });
  for (const replica of [promoted, lagging]) await replica.replicaOf("127.0.0.1", servers[0].port);
  await until(async () => (await old.info("replication")).split("state=online").length === 3, WAIT_MS, () => "both replicas");
  // It can never finish with the next primary.
  await lagging.configSet("masterauth", "wrong");
  const { node, port } = await bridged(t, monitor("main", servers[0].port));
  const socket = await connect(node.url);
  const sentinel = await createClient({ socket: { port } }).on("error", () => {}).connect();
  t.after(() => sentinel.destroy());
  await until(() => sentinel.sendCommand(["SENTINEL", "FAILOVER", "main"]).catch(() => false), WAIT_MS, () => "a failover");
  await servers[0].kill();
  // Publish only after the replica has become the primary, because its promotion closes all its client connections.
  await until(() => promoted.info("replication").then((text) => text.includes("role:master"), () => false), WAIT_MS, () => "the promotion");
  await carries(servers[1], socket, "after");
  assert.match(JSON.stringify(await sentinel.sendCommand(["SENTINEL", "MASTERS"])), /failover_in_progress/);
});

const lacksIpv6 = !Object.values(networkInterfaces()).flat().some(({ address }) => address === "::1");

for (const fault of ["is silent", "monitors nothing", "reports a replica"]) {
  test(`the bridge uses the second Sentinel of a name if the first ${fault}`, { skip: lacksIpv6 && "needs ::1" }, async (t) => {
    const [primary, former, port] = [await startRedis(t), await startRedis(t), await freePort()];
    await (await former.client()).replicaOf("127.0.0.1", primary.port);
    const first = await startSentinel(t, "127.0.0.1", port, fault === "reports a replica" ? monitor("main", former.port) : []);
    if (fault === "is silent") first.kill("SIGSTOP");
    await startSentinel(t, "::1", port, monitor("main", primary.port));
    await carries(primary, await connect((await startNode(t, `localhost:${port}`)).url), "news");
  });
}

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
