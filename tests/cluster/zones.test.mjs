// Six nodes in three zones: placement, status, and the loss of a whole zone under load.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { callOnce, WAIT_MS } from "../support/api.mjs";
import { closeAll, connect, gets, join, range, received } from "../support/client.mjs";
import { formed, starling, startCluster } from "../support/cluster.mjs";
import { pause, until } from "../support/wait.mjs";
import { Writer } from "../support/writers.mjs";

const ROOMS = range(0, 40).map((n) => `room-${n}`);
const zoneOf = (name) => "abc"[name.at(-1) % 3];
const status = (node) => spawnSync(starling(), ["status", "--admin", node.admin], { encoding: "utf8" }).stdout;
const placements = (node) => Promise.all(ROOMS.map((room) => callOnce(node, `rooms/${room}`)));
const rings = async (node) => (await placements(node)).map(({ ring }) => ring);

async function reports(node, expected) {
  let report;
  const holds = async () => {
    report = await node.cluster();
    return Object.entries(expected).every(([key, value]) => isDeepStrictEqual(report[key], value));
  };
  await until(holds, WAIT_MS, () => `${JSON.stringify(expected)} in ${JSON.stringify(report)}`);
}

async function restartInZone(node, variable) {
  await node.stop();
  node.environment = { ...node.environment, [variable]: zoneOf(node.name) };
  await node.start();
}

test("six nodes in three zones", async (t) => {
  const { nodes, stop } = await startCluster(6, [], { STARLING_SERVER__SHARDS: "1" });
  t.after(closeAll);
  t.after(stop);
  const [lost, staying] = [true, false].map((is) => nodes.filter(({ name }) => (zoneOf(name) === "c") === is));
  const writers = ROOMS.map((room, n) => new Writer(staying[n % staying.length], "/", room));

  await t.test("placement does not change while one node has no zone", async () => {
    const plain = await rings(nodes[0]);
    assert.ok(plain.some(({ owner, replica }) => zoneOf(owner) === "c" && zoneOf(replica) === "c"));
    await Promise.all(nodes.slice(1).map((node) => restartInZone(node, "STARLING_CLUSTER__ZONE")));
    await formed(nodes);
    const zones = { a: ["gw-3"], b: ["gw-1", "gw-4"], c: ["gw-2", "gw-5"] };
    for (const node of nodes) await reports(node, { zones, safe_to_lose_zone: false });
    for (const node of nodes) assert.deepEqual(await rings(node), plain);
    assert.match(status(nodes[1]), /^safe to lose a zone: no: gw-0 has no zone$/m);
  });

  await t.test("stored rooms move into three zones once every node has one", async () => {
    await Promise.all(writers.map((writer) => writer.publish()));
    await restartInZone(nodes[0], "STARLING_ZONE");
    await formed(nodes);
    for (const node of nodes) await reports(node, { safe_to_lose_zone: true });
    for (const { owner, replica, witness } of await placements(nodes[0])) {
      assert.deepEqual([owner, replica, witness].map(zoneOf).sort(), ["a", "b", "c"]);
    }
    assert.match(status(nodes[1]), /^zone c: gw-2, gw-5\nsafe to lose a zone: yes$/m);
  });

  await t.test("the loss of a zone under load costs no message and no epoch", async () => {
    const member = await connect(staying[0].url);
    const [live, gaps] = [received(member, "n"), received(member, "room:gap")];
    for (const room of ROOMS) await join(member, room);
    let isRunning = true;
    const load = writers.map(async (writer) => {
      while (isRunning) await Promise.all([writer.publish(), pause(150)]);
    });
    try {
      await until(() => writers.every(({ acks }) => acks.length > 5), WAIT_MS, () => "load in every room");
      await Promise.all(lost.map((node) => node.stop("SIGKILL")));
      const why = "it takes three zones, and the nodes are in 2";
      await reports(staying[0], { safe_to_lose_one: true, zone_unsafe_because: why });
    } finally {
      isRunning = false;
      await Promise.all(load);
    }
    for (const writer of writers) {
      await writer.publish();
      assert.deepEqual(await writer.read(), { epoch: writer.acks[0].epoch, numbers: range(0, writer.acks.length) });
    }
    await gets(live, writers.flatMap(({ acks }) => acks.slice(1)).length);
    assert.deepEqual(gaps, []);
  });
});
