// Figures that move with what happens: each is read before and after something that it has to tell.

import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { closeAll, connect, freshRoom, join, publish, range } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";
import { until } from "../support/wait.mjs";

/** Shards count some things once a second, and namespaces within sixteen. */
const SOON_MS = 20_000;

describe("the figures of three processes", () => {
  let cluster, first, last;
  before(async () => {
    cluster = await startCluster(3);
    [first, , last] = cluster.nodes;
  });
  after(async () => {
    closeAll();
    await Promise.all((cluster?.nodes ?? []).map((node) => node.stop("SIGKILL")));
    await cluster?.stop();
  });

  const sum = async (name, labels) => (await Promise.all(cluster.nodes.filter((node) => !node.end).map((node) => node.metric(name, labels)))).reduce((a, b) => a + b, 0);
  const reaches = (name, labels, wanted) => until(async () => (await sum(name, labels)) >= wanted, SOON_MS, () => `${name} ${JSON.stringify(labels)} to reach ${wanted}`);

  test("a client that comes in is told so once, and how long that took", async () => {
    const before = await sum("starling_packets_sent_total", { type: "connect" });
    const client = await connect(first.url);
    await connect(last.url, { transports: ["websocket"] });
    client.io.socket("/chat").connect();
    await reaches("starling_packets_sent_total", { type: "connect" }, before + 3);
    // Two connections, the first of which is in two namespaces.
    assert.equal(await sum("starling_handshake_duration_seconds_count"), 2);
    assert.ok((await sum("starling_handshake_duration_seconds_sum")) > 0);
    await reaches("starling_namespaces", {}, 2);
    assert.equal(await sum("starling_namespaces"), 2);
  });

  test("who published is told apart, and who was given the past of a room", async () => {
    const [room, writer] = [freshRoom(), await connect(first.url)];
    const [, second] = await Promise.all(range(0, 3).map((n) => publish(writer, room, "m", [n])));
    const answer = await first.ask("/api/publish", JSON.stringify({ room, event: "m", args: [3] }));
    assert.equal(answer.status, 200);
    const reader = await connect(last.url);
    await join(reader, room, { history: { last: 2 } });
    await join(reader, room, { history: { since: second.offset, epoch: second.epoch } });
    await join(reader, room, { history: { since: 1, epoch: "another" } });
    for (const result of ["newest", "recovered", "incomplete"]) await reaches("starling_history_replays_total", { result }, 1);
    await reaches("starling_events_published_total", { source: "client" }, 3);
    await reaches("starling_events_published_total", { source: "api" }, 1);
    assert.equal(await sum("starling_events_published_total", { source: "api" }), 1);
    await reaches("starling_packets_sent_total", { type: "ack" }, 6);
    await reaches("starling_history_append_duration_seconds_count", {}, 1);
    await until(async () => (await sum("starling_history_replication_lag_seconds")) < 1, SOON_MS, () => "a replication lag below a second");
  });

  test("threads, buffers and disks are measured", async () => {
    for (const node of cluster.nodes) {
      const busy = await node.metric("starling_runtime_busy_ratio", { thread: "shard-0" });
      assert.ok(busy > 0 && busy <= 1, `${busy}`);
      assert.ok((await node.metric("starling_mesh_udp_receive_buffer_bytes")) > 0);
      assert.ok((await node.metric("starling_store_free_bytes")) > 1 << 20);
      assert.ok((await node.metric("starling_store_limit_bytes")) > 1 << 20);
    }
  });

  test("a node that is killed is missed, suspected, given up, and its slots have two copies again", async () => {
    assert.equal(await first.metric("starling_member_changes_total", { event: "joined" }), 2);
    const missed = await sum("starling_gossip_probe_failures_total");
    await last.stop("SIGKILL");
    await reaches("starling_member_changes_total", { event: "down" }, 2);
    assert.ok((await sum("starling_gossip_probe_failures_total")) > missed);
    await until(async () => (await sum("starling_slots_single_copy")) === 0, SOON_MS, () => "second copies");
    const settled = async () => (await Promise.all([first, cluster.nodes[1]].map((node) => node.metric("starling_convergence_seconds")))).every((seconds) => seconds > 0);
    await until(settled, SOON_MS, () => "both nodes to say how long it took");
  });
});
