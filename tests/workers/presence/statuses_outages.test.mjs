// The events `online` and `offline` when nodes are cut off, frozen or down. The last event of each user must be true.

import assert from "node:assert/strict";
import { existsSync, mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { startCluster } from "../../support/cluster.mjs";
import { saved } from "../../support/scratch.mjs";
import * as harness from "../../support/workers/harness.mjs";
import { SETTINGS, signIn, startOffice } from "../../support/workers/users.mjs";

const { eventually, range } = harness;

const inDataDir = (node, name) => join(node.flags[node.flags.indexOf("--data-dir") + 1], name);

/** The users whose last event is `online`, as sorted text. */
function online(statuses) {
  const last = new Map(statuses.map((text) => text.split(" ")));
  return [...last.keys()].filter((user) => last.get(user) === "online").sort().join();
}

/** Signs in 30 users, so that each node has some and owns the buckets of some. */
async function signInAll(nodes, statuses, prefix = "u") {
  const users = range(30, 10).map((n) => prefix + n);
  const tabs = await Promise.all(users.map((user, n) => signIn(nodes[n % nodes.length], user)));
  await eventually(() => online(statuses) === users.join());
  return { users, tabs };
}

describe("online and offline on a single node", () => {
  const nodes = harness.sharedNodes(1, SETTINGS);

  for (const [outage, signal, expires] of [
    ["a crash", "SIGKILL", false],
    ["a stop that outlasts the history", "SIGTERM", true],
  ]) {
    test(`offline comes after ${outage}`, async () => {
      const [statuses, [node]] = [[], nodes];
      await startOffice(nodes, { statuses });
      const { users } = await signInAll(nodes, statuses, signal);
      await node.stop(signal);
      if (expires) rmSync(inDataDir(node, "history"), { recursive: true });
      await node.start();
      await signIn(node, users[0]);
      await eventually(() => online(statuses) === users[0]);
    });
  }

  test("offline comes for a user in the files of release 0.3.0", async () => {
    const [statuses, [node]] = [[], nodes];
    await node.stop("SIGTERM");
    rmSync(inDataDir(node, ""), { recursive: true });
    mkdirSync(inDataDir(node, "online"), { recursive: true, mode: 0o700 });
    const files = { "application.json": '["handlers",{"path":"socket.io"}]', "presence.json": "[true]", "online/200.json": '["ann"]' };
    for (const [name, text] of Object.entries(files)) writeFileSync(inDataDir(node, name), text);
    await node.start();
    await startOffice(nodes, { statuses });
    await eventually(() => statuses.includes("ann offline"));
    assert.doesNotMatch(node.log.join("\n"), /cannot read the replicated set/);
  });

  test("offline comes for a user whose record has expired, although later records are left", async () => {
    const [statuses, [node]] = [[], nodes];
    await startOffice(nodes, { statuses });
    await signIn(node, "ann");
    await eventually(() => statuses.includes("ann online"));
    await node.stop("SIGTERM");
    // This is the copy of Ann's bucket.
    writeFileSync(inDataDir(node, "online/200.json"), '["ann", "earlier"]');
    await node.start();
    await eventually(() => statuses.includes("earlier offline"));
  });
});

describe("online and offline in a cluster", () => {
  const nodes = harness.sharedNodes(3, SETTINGS);

  test("a node that was frozen has its users online again", async () => {
    await harness.healed(nodes);
    const statuses = [];
    await startOffice(nodes, { statuses });
    const { users } = await signInAll(nodes, statuses);
    const thaw = harness.freeze(nodes[2]);
    await eventually(() => online(statuses) === users.filter((_, n) => n % 3 !== 2).join());
    thaw();
    await eventually(() => online(statuses) === users.join());
  });

  test("a node that starts while no worker runs learns that it must keep the records", async () => {
    const { starling } = await startOffice(nodes, { statuses: [] });
    await starling.close();
    const file = inDataDir(nodes[0], "presence.json");
    await nodes[0].stop("SIGTERM");
    rmSync(file);
    await nodes[0].start();
    await eventually(() => existsSync(file));
  });

  test("all users are online again after a partition, except those who left during it", async () => {
    const config = saved(`workers.enabled = true\n${SETTINGS}`);
    const { nodes, lines, stop } = await startCluster(3, ["--config", config], {}, undefined, 1);
    harness.defer(() => Promise.all(nodes.map((node) => node.stop("SIGKILL"))).then(stop));
    const statuses = [];
    await startOffice(nodes, { statuses });
    const { users, tabs } = await signInAll(nodes, statuses);
    await harness.healed(nodes);
    lines.forEach((line) => line.set({ cut: true }));
    await eventually(() => online(statuses).split(",").length < 20);
    const visitors = await Promise.all(range(9).map((n) => signIn(nodes[n % 3], `visitor${n}`)));
    await eventually(() => range(9).every((n) => statuses.includes(`visitor${n} online`)));
    lines.forEach((line) => line.set({}));
    [...visitors, ...tabs.slice(0, 3)].forEach((tab) => tab.disconnect());
    await harness.healed(nodes);
    await eventually(() => online(statuses) === users.slice(3).join());
    assert.ok(tabs.slice(3).every((tab) => tab.connected));
  });
});
