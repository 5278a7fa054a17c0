// Queries while a machine is paused, on a virtual clock.

import assert from "node:assert/strict";
import { test } from "node:test";
import { advance, settle } from "./clock.mjs";
import { connectClients, fetchAcks, fetchIds, KIND, mockCluster, MockNode, w, watch } from "./mock_cluster.mjs";

/** The last of three machines has been paused for 3 s, so the other nodes have ended the links of its worker. */
async function paused(t) {
  const cluster = await mockCluster(t, 3);
  const [home, near, far] = cluster.nodes;
  for (const node of cluster.nodes) node.list([...node.workers, "peer9"]);
  await settle();
  far.pause();
  const early = fetchIds(cluster.io);
  await advance(3000);
  for (const node of [home, near]) node.drop("peer2");
  await settle();
  return { ...cluster, home, near, far, early };
}

for (const [ping_ms, silentMs] of [[250, 1500], [1000, 3000]]) {
  test(`a join waits ${silentMs} ms for a silent node whose ping_ms is ${ping_ms}`, async (t) => {
    const withPings = (node) => Object.assign(node, { settings: { ...node.settings, ping_ms } });
    const { io, nodes: [node] } = await mockCluster(t, 1, (...args) => withPings(new MockNode(...args)));
    await connectClients(io, node, 1);
    node.pause();
    const joined = watch([...io.sockets.sockets.values()][0].join("room"));
    await advance(silentMs - 300);
    assert.ok(joined.isPending);
    await advance(300);
    assert.ok(!joined.isPending);
  });
}

test("queries wait beyond their default timeout for a paused machine, and include it when it resumes", async (t) => {
  const { io, far, early, warnings } = await paused(t);
  const [sockets, replies, acks] = [fetchIds(io), watch(io.serverSideEmitWithAck("call")), fetchAcks(io)];
  await advance(4000);
  far.resume();
  await settle();
  const all = { value: ["peer1", "peer2", "peer9"] };
  assert.deepEqual([early, sockets, replies.value.length, acks], [all, all, 3, { value: [0, 1, 2] }]);
  assert.doesNotMatch(warnings.join(), /omits/);
});

test("queries omit a paused machine once its clients have timed out, and that is counted and logged", async (t) => {
  const { io, home, early, warnings } = await paused(t);
  const [sockets, acks] = [fetchIds(io), fetchAcks(io)];
  await advance(41_000);
  const late = fetchIds(io);
  await advance(500);
  assert.ok([early, sockets, late, acks].every(({ isPending }) => isPending));
  await advance(750);
  const others = { value: ["peer1", "peer9"] };
  assert.deepEqual([early, sockets, late, acks], [others, others, others, { value: [0, 1] }]);
  assert.deepEqual(warnings.filter((message) => message.includes("omits")).sort(), [
    "the result of a broadcast with acks omits the clients of node2, after 45000 ms without a sign of life",
    "the result of fetchSockets omits worker peer2, after 45000 ms without a sign of life",
  ]);
  await advance(1000);
  assert.equal(home.received(KIND.timings).reduce((sum, fields) => sum + (fields.json().incomplete_queries ?? 0), 0), 4);
});

for (const ms of [500, 20_000]) {
  test(`a query with an explicit timeout of ${ms} ms fails`, async (t) => {
    const sockets = fetchIds((await paused(t)).io.timeout(ms));
    await advance(ms);
    assert.deepEqual(sockets, { error: "timeout reached: no response to fetchSockets from worker peer2" });
  });
}

test("workers that have died or left are not waited for, although a silent node lists them", async (t) => {
  const { io, home, near } = await paused(t);
  home.relay("peer9", { type: "leaving", body: "peer9" });
  for (const node of [home, near]) node.list([]);
  await settle();
  const sockets = fetchIds(io.timeout(500));
  await advance(500);
  assert.match(sockets.error, /from worker peer2$/);
});

test("a worker that closes notifies the others", async (t) => {
  const { starling, nodes } = await mockCluster(t, 2);
  for (const closing = watch(starling.close()); closing.isPending;) await advance(250);
  const fields = nodes[1].received(KIND.relay).at(-1);
  assert.equal(fields.str(), "");
  assert.match(fields.str(), new RegExp(`"leaving".*"${starling.id}"`));
});

test("a killed machine is not waited for, but one whose node has dismissed this worker is", async (t) => {
  const { io, nodes } = await mockCluster(t, 3);
  nodes[0].list([]);
  nodes[1].drop("peer2");
  nodes[1].send(w.begin(18).str("the worker was silent"));
  nodes[1].stop();
  nodes[2].stop();
  await settle();
  const sockets = fetchIds(io.timeout(500));
  await advance(500);
  assert.match(sockets.error, /from worker peer1$/);
});
