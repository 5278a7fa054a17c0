// `store.sync_namespaces`: power cuts, failed syncs and shared syncs.

import assert from "node:assert/strict";
import { test } from "node:test";
import { callOnce, WAIT_MS } from "../support/api.mjs";
import { ask, closeAll, connect, publish, range } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";
import { withNodes } from "../support/configured.mjs";
import { VolatileDisks } from "../support/volatile_disk.mjs";
import { until } from "../support/wait.mjs";
import { Writer, callUntilServed } from "../support/writers.mjs";

async function start(t, size) {
  const disks = new VolatileDisks();
  const cluster = await startCluster(size, [], { ...disks.environment, STARLING_STORE__SYNC_NAMESPACES: "/sync*" });
  t.after(async () => {
    closeAll();
    await disks.cutPower(cluster);
    await cluster.stop();
  });
  const restart = () => Promise.all(cluster.nodes.map((node) => node.start()));
  return { disks, cluster, nodes: cluster.nodes, restart };
}

/** Waits until the history begins with all acknowledged messages. Those of another disk arrive by a merge. */
async function hasAcknowledged(writer) {
  let numbers;
  const holds = async () => {
    ({ numbers } = await writer.read());
    return numbers.length >= writer.acks.length && numbers.every((n, at) => n === at);
  };
  await until(holds, WAIT_MS, () => `${writer.acks.length} messages in ${writer.room}, not ${numbers}`);
}

for (const size of [1, 3]) {
  test(`a power cut in a cluster of ${size} loses acknowledged messages only where they are not synced`, async (t) => {
    const { disks, cluster, nodes, restart } = await start(t, size);
    const writers = range(0, 9).map((n) => new Writer(nodes[n % size], "/synced", `room-${n}`));
    const unsynced = new Writer(nodes[0], "/", "room");
    await unsynced.publish();
    const load = Promise.allSettled(
      writers.map(async (writer) => {
        while (writer.acks.length < 900) await writer.publish();
      }),
    );
    await until(() => writers.every(({ acks }) => acks.length > 10), WAIT_MS, () => "load in every room");
    disks.set("hang");
    while (unsynced.acks.length < 5) await unsynced.publish();
    await disks.cutPower(cluster);
    await load;
    await restart();
    for (const writer of writers) await hasAcknowledged(writer);
    assert.ok((await unsynced.read()).numbers.length < unsynced.acks.length);
  });

  test(`a failed sync in a cluster of ${size} is not acknowledged, nor is a repeat before the repair`, async (t) => {
    const { disks, cluster, nodes, restart } = await start(t, size);
    const [namespace, room] = ["/synced", "room"];
    const [writer, client] = [new Writer(nodes[0], namespace, room), await connect(nodes[0].url, {}, namespace)];
    await writer.publish();
    disks.set("fail");
    const message = { room, event: "n", args: [1], id: "1" };
    const replies = [await ask(client, "room:publish", message)];
    replies.push(...(await Promise.all(nodes.map((node) => callOnce(node, "publish", { namespace, ...message })))));
    for (const reply of replies) assert.match(`${reply.code}`, /^(timeout|storage_full)$/, JSON.stringify(reply));
    disks.repair();
    await writer.publish();
    await disks.cutPower(cluster);
    await restart();
    await hasAcknowledged(writer);
    await callUntilServed(nodes[0], "publish", { namespace, ...message });
    assert.deepEqual((await writer.read()).numbers, [0, 1]);
  });
}

test("publishes that arrive during a sync share the next one", async (t) => {
  const { disks, nodes: [node] } = await start(t, 1);
  const client = await connect(node.url, { transports: ["websocket"] }, "/synced");
  const syncs = () => node.metric("starling_history_append_duration_seconds_count");
  const before = await syncs();
  disks.set("hang");
  const acks = Promise.all(range(0, 50).map((n) => publish(client, `room-${n}`, "n", [n])));
  await until(async () => (await node.metric("starling_history_appends_total")) === 50, WAIT_MS, () => "50 appends");
  disks.repair();
  await acks;
  const used = (await syncs()) - before;
  assert.ok(used > 0 && used < 10, `${used} syncs`);
});

test("a setting that would sync nothing is refused", async () => {
  const run = (settings) => withNodes(1, settings, () => {});
  await assert.rejects(run('store.sync_namespaces = ["/order"]'), /matches no namespace/);
  await assert.rejects(run('store = { kind = "memory", sync_namespaces = ["/"] }'), /needs a store on disk/);
  await run('store.sync_namespaces = ["/*"]');
});
