// The store under a hard kill and under damage, in short; `cargo xtask kill-store` and `damage-store` are the long forms.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { after, describe, test } from "node:test";
import { closeAll, connect, freshRoom, join, publish, range } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";
import { SHORT, runCase } from "../support/damage.mjs";
import { SETTINGS, killRound } from "../support/kill.mjs";
import { onSlowDisk } from "../support/slow_disk.mjs";
import { message, proven, readiness, stored } from "../support/store.mjs";
import { until } from "../support/wait.mjs";

test("a process on a disk that needs 300 ms for each sync loses no more when it is killed", async () => {
  const cluster = await startCluster(1, [], SETTINGS, onSlowDisk(300));
  try {
    const { acked } = await killRound(cluster.nodes[0], 900);
    assert.ok(acked > 100, `only ${acked} acked`);
  } finally {
    closeAll();
    await cluster.stop();
  }
});

test("a sync that does not return shows in the log, the probe and the metrics, and the node recovers", async () => {
  const folder = mkdtempSync(`${tmpdir()}/starling-stall-`);
  const cluster = await startCluster(1, [], {}, onSlowDisk(0, `${folder}/gate`));
  try {
    const [node] = cluster.nodes;
    const [room, socket] = [freshRoom(), await connect(node.url)];
    const state = async () => (await readiness(node)).store_open;
    writeFileSync(`${folder}/gate`, "");
    await publish(socket, room, "m", message(room, 1));
    await until(async () => /stalled/.test(await state()), 20_000, () => "the stall to be reported");
    assert.match(await (await fetch(`${node.admin}/metrics`)).text(), /^starling_store_stalls_total [1-9]/m);
    rmSync(`${folder}/gate`);
    await until(async () => (await state()) === "ok", 20_000, () => "the store to recover");
    assert.match(node.log.join("\n"), /the disk is stalled/);
    await publish(socket, room, "m", message(room, 2));
    await node.stop("SIGTERM");
    await node.start();
    assert.deepEqual((await stored(await connect(node.url), room)).map((item) => item.n), [1, 2]);
  } finally {
    rmSync(folder, { recursive: true });
    closeAll();
    await cluster.stop();
  }
});

describe("one process, killed hard in a burst of publishes", () => {
  let cluster;
  after(async () => {
    closeAll();
    await cluster?.stop();
  });

  for (const round of range(1, 4)) {
    test(`round ${round}: nothing acked long before is missing, the epoch says so, late joiners get the last`, async () => {
      cluster ??= await startCluster(1, [], SETTINGS);
      const { acked } = await killRound(cluster.nodes[0], 800 + Math.random() * 400);
      assert.ok(acked > 100, `only ${acked} acked`);
    });
  }

  test("an epoch of two lives ago never comes back", async () => {
    const [node] = cluster.nodes;
    const room = freshRoom();
    const first = await publish(await connect(node.url), room, "m", ["clean"]);
    await node.stop("SIGTERM");
    await node.start();
    const second = await publish(await connect(node.url), room, "m", ["killed"]);
    assert.equal(second.epoch, first.epoch);
    await node.stop("SIGKILL");
    await node.start();
    // Nobody touches the room in this life: what the first one left of it is not true any more.
    await node.stop("SIGTERM");
    await node.start();
    const joined = await join(await connect(node.url), room, { history: { since: first.offset, epoch: first.epoch } });
    assert.notEqual(joined.epoch, first.epoch);
    assert.equal(joined.recovered, false);
  });
});

describe("history is kept by count", () => {
  let cluster;
  after(async () => {
    closeAll();
    await cluster?.stop();
  });

  test("pages end at the newest so many, from memory and from the disk after a restart", async () => {
    cluster = await startCluster(1, [], { STARLING_STORE__HISTORY__SIZE: "120" });
    const [node] = cluster.nodes;
    const room = freshRoom();
    const socket = await connect(node.url);
    for (const n of range(0, 300)) await publish(socket, room, "m", message(room, n));
    assert.deepEqual((await stored(socket, room)).map((item) => item.n), range(180, 300));
    await node.stop("SIGTERM");
    await node.start();
    const back = await connect(node.url);
    assert.deepEqual((await stored(back, room)).map((item) => item.n), range(180, 300));
    const joined = await join(back, room, { history: { last: 1_000 } });
    assert.deepEqual(joined.history.map((item) => proven(room, item.args)), range(180, 300));
  });
});

describe("one process on a damaged disk", () => {
  after(closeAll);
  for (const one of SHORT) {
    test(one.name, async (context) => {
      const outcome = await runCase(one);
      if (outcome.startsWith("SKIPPED")) context.skip(outcome);
    });
  }
});
