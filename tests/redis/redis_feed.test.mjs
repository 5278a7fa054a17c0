// The bridge reads plain Redis channels: on a Redis that another service also uses, and through Redis replicas.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { connect, join, range, received } from "../support/client.mjs";
import { starling } from "../support/cluster.mjs";
import { clusterFor } from "../support/configured.mjs";
import { Redis } from "../support/redis.mjs";
import { folder, saved } from "../support/scratch.mjs";
import { until } from "../support/wait.mjs";

/** @typedef {import("node:test").TestContext} Test */

const WAIT_MS = 60_000;
const PASSWORD = "not-the-default";
/** The Redis ACL of a user who may use neither `ROLE` nor `SET`. */
const READER = ["reader", "on", `>${PASSWORD}`, "allchannels", "+@pubsub", "+@connection"];
const FLAGS = ["--config", saved(`
auth.anonymous = true
bridge.redis = { password_file = "${saved(PASSWORD)}", channels = [{ name = "feed" }] }
namespace = [{ name = "/", allow_join = "anonymous" }]`)];

/** @param {Redis} redis @param {string} [user] */
const reading = ({ port }, user = "default") => ({ STARLING_BRIDGE__REDIS__URL: `redis://${user}@127.0.0.1:${port}` });

/** @param {Test} t @param {string} [password] */
async function startRedis(t, password = PASSWORD) {
  const redis = await Redis.start(folder, password, READER);
  t.after(() => redis.stop());
  return redis;
}

/** @param {Test} t @param {Redis} primary */
async function startReplica(t, primary) {
  const replica = await startRedis(t);
  const client = await replica.client();
  await (await primary.client()).configSet("repl-diskless-sync-delay", "0");
  await client.configSet({ masterauth: primary.password, "repl-diskless-load": "swapdb" });
  await client.replicaOf("127.0.0.1", primary.port);
  await until(async () => (await client.info("replication")).includes("master_link_status:up"), WAIT_MS, () => "the replica");
  return replica;
}

/** Connects a visitor of the room, and returns the growing lists of its events. @param {{ url: string }} node */
async function visit({ url }) {
  const socket = await connect(url);
  await join(socket, "match");
  return { comments: received(socket, "comment"), foreign: received(socket, "payroll") };
}

/** Publishes comments, and waits for the last one. @param {Redis} redis @param {{ comments: unknown[] }[]} visitors @param {number[]} numbers */
async function comment(redis, visitors, numbers) {
  const client = await redis.client();
  for (const data of numbers) await client.publish("feed", JSON.stringify({ channel: "match", event: "comment", data }));
  await until(() => visitors.every(({ comments }) => comments.length >= numbers.length), WAIT_MS, () => "the comments");
}

/** @param {import("../support/cluster.mjs").Node[]} nodes */
function elected(nodes) {
  const leaders = async () => (await Promise.all(nodes.map((node) => node.metric("starling_bridge_leads")))).filter(Boolean);
  return until(async () => (await leaders()).length === 1, WAIT_MS, () => "one leader");
}

for (const [mode, foreign] of [[undefined, 0], ["in", 1]]) {
  test(`in the bridge mode ${mode}, clients get the plain channel's events and ${foreign} Socket.IO broadcast(s) from Redis`, async (t) => {
    const redis = await startRedis(t);
    const { nodes } = await clusterFor(t, 1, { ...reading(redis), STARLING_BRIDGE__REDIS__MODE: mode }, FLAGS);
    const visitor = await visit(nodes[0]);
    await elected(nodes);
    const client = await redis.client();
    assert.equal(await client.pubSubNumPat(), 2 * foreign);
    (await redis.emitter()).to("match").emit("payroll", 1);
    await until(() => visitor.foreign.length === foreign, WAIT_MS, () => "the broadcast");
    await comment(redis, [visitor], [1]);
    assert.equal(visitor.foreign.length, foreign);
  });
}

test("nodes on two replicas read from the primary, and deliver each event once", async (t) => {
  const primary = await startRedis(t);
  const replicas = [await startReplica(t, primary), await startReplica(t, primary)];
  const { nodes } = await clusterFor(t, 2, replicas.map((replica) => reading(replica)), FLAGS);
  const [visitors, client] = [await Promise.all(nodes.map(visit)), await primary.client()];
  const election = "socket.io-starling#";
  await until(async () => (await client.pubSubNumSub(election))[election] === 2, WAIT_MS, () => "both nodes at the primary");
  await elected(nodes);
  await comment(primary, visitors, range(0, 10));
  for (const { comments } of visitors) assert.deepEqual(comments, range(0, 10));
});

test("a cluster does not start on a replica whose primary it cannot use, but a single node does", async (t) => {
  const primary = await startRedis(t, "another-password");
  const replica = await startReplica(t, primary);
  await assert.rejects(clusterFor(t, 2, reading(replica), FLAGS), /error: Redis is a replica of the primary .*WRONGPASS.*bridge\.redis\.url/);
  await assert.rejects(clusterFor(t, 2, reading(replica, "reader"), FLAGS), /error: Redis is a replica that does not name .*bridge\.redis\.url/);
  const { nodes } = await clusterFor(t, 1, reading(replica), FLAGS);
  const visitor = await visit(nodes[0]);
  await elected(nodes);
  await comment(primary, [visitor], [1]);

  const status = () => spawnSync(starling(), ["status", "--admin", nodes[0].admin], { encoding: "utf8" }).stdout;
  assert.match(status(), /HEALTHY/);
  await replica.kill();
  await until(() => status().includes("DEGRADED: the bridge has no connection to Redis"), WAIT_MS, status);
});
