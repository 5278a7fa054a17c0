// A node does not serve as a cluster of its own without reporting it.

import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { describe, test } from "node:test";
import { call, publish as publishValues } from "../support/api.mjs";
import { connect, join, publish, range, received } from "../support/client.mjs";
import { fleet } from "../support/fleet.mjs";

const THREE = { "cluster.expected_nodes": 3 };
/** The resolver refuses this name without a query (RFC 6761). */
const UNKNOWN = "starling-headless.invalid.:3002";

const isReady = async (node) => (await node.probe("/readyz")).status === 200;
const reports = (node, pattern) => node.until(async () => pattern.test((await node.run("status")).output), `to report ${pattern}`);

describe("cluster formation", () => {
  test("a node waits for a majority, and stays ready when it loses it", async (t) => {
    const { start } = await fleet(t, 3);
    const first = await start(0, [0, 1, 2], THREE);
    await first.logs(/not serving clients yet.*1 of 3 nodes.*no node of this cluster has replied.*starling bootstrap/);
    const probes = await Promise.all(["/livez", "/startupz", "/readyz"].map((path) => first.probe(path)));
    assert.deepEqual(probes.map(({ status }) => status), [200, 200, 503]);
    const refused = await fetch(`${first.url}/socket.io/?EIO=4&transport=polling`);
    assert.deepEqual([refused.status, await refused.text()], [503, "this node waits for its cluster\n"]);
    const published = await first.ask("/api/publish", JSON.stringify({ room: "a", event: "m" }));
    assert.deepEqual([published.status, (await published.json()).code], [503, "no_quorum"]);
    const status = await first.run("status");
    assert.equal(status.code, 4);
    assert.match(status.output, /DEGRADED: .*waiting for peers: 1 of 3 nodes/);
    assert.equal(await first.metric("starling_cluster_nodes_missing"), 2);

    const second = await start(1, [0, 1, 2], THREE);
    await Promise.all([first.ready(), second.ready()]);
    await reports(first, /DEGRADED: only 2 of 3 nodes/);
    const third = await start(2, [0, 1, 2], THREE);
    await reports(first, /HEALTHY/);
    assert.equal(await first.metric("starling_cluster_nodes_missing"), 0);

    await Promise.all([second.stop("SIGKILL"), third.stop("SIGKILL")]);
    await reports(first, /only 1 of 3 nodes/);
    assert.ok(await isReady(first));
  });

  for (const [mode, settings] of [["with", THREE], ["without", {}]]) {
    test(`requests that meet a starting node reach the cluster's rooms, ${mode} expected_nodes`, async (t) => {
      const [{ start }, rooms] = [await fleet(t, 3), range(0, 12).map((n) => `early-${n}`)];
      const nodes = await Promise.all(range(0, 3).map((n) => start(n, [0, 1, 2], settings)));
      const [other, , node] = nodes;
      const isSafe = () => other.until(async () => (await other.run("status")).code === 0, "to be safe");
      await Promise.all(nodes.map((one) => one.ready()));
      await isSafe();
      const body = { rooms, event: "m", args: [0] };
      const epochs = ({ results }) => results.map(({ epoch }) => epoch);
      const expected = epochs(await call(other, "publish", body));
      await other.until(async () => (await Promise.all(rooms.map((room) => call(other, `rooms/${room}`)))).every((room) => room.replica_whole), "to copy");
      await node.stop("SIGKILL");
      const started = node.start();
      let early;
      while (!early && !node.end) early = await node.ask("/api/publish", JSON.stringify(body)).catch(() => undefined);
      const { results = [] } = await early.json();
      results.forEach(({ epoch }, at) => assert.equal(epoch ?? expected[at], expected[at]));
      await started;
      await node.ready();
      const member = await connect(node.url);
      const live = received(member, "m");
      for (const room of rooms) await join(member, room);
      await Promise.all(rooms.map((room) => publishValues(other, room, [room])));
      await node.until(() => rooms.every((room) => live.flat().includes(room)), "to deliver every room");
    });
  }

  test("a seed that does not resolve is named, and bootstrap is the way out", async (t) => {
    const { start } = await fleet(t, 5);
    const first = await start(0, [UNKNOWN], THREE);
    await first.logs(/not serving clients yet.*the seed starling-headless\S+ does not resolve/);
    assert.ok(!(await isReady(first)));
    assert.match((await first.run("bootstrap")).output, /starts serving/);
    await first.ready();
    assert.match((await first.run("bootstrap")).output, /nothing changed/);
    await reports(first, /DEGRADED: only 1 of 3 nodes.*does not resolve/);
    // Two of five are no majority, but the other one already serves.
    await (await start(1, [0, 1, 2, 3, 4], THREE)).ready();
  });

  test("without expected_nodes a node serves alone, and reports its seeds", async (t) => {
    const node = await (await fleet(t, 2)).start(0, [UNKNOWN, 1]);
    await node.ready();
    await node.logs(/serving alone.*does not resolve/);
    const { code, output } = await node.run("status");
    assert.equal(code, 4);
    assert.match(output, /DEGRADED: the seed \S+ does not resolve/);
  });

  test("half of a cluster that was scaled up waits", async (t) => {
    const { start, folder } = await fleet(t, 4);
    const startAll = async () => {
      const nodes = await Promise.all([0, 1, 2, 3].map((n) => start(n, [0, 1], THREE)));
      await Promise.all(nodes.map((node) => node.ready()));
      return nodes;
    };
    const nodes = await startAll();
    for (const node of nodes) {
      const file = `${folder}/${node.name}/cluster-size`;
      await node.until(() => existsSync(file) && readFileSync(file, "utf8") === "4 3\n", "to record four nodes");
    }
    await Promise.all(nodes.map((node) => node.stop("SIGKILL")));
    const half = await Promise.all([0, 1].map((n) => start(n, [0, 1], THREE)));
    await reports(half[0], /2 of 4 nodes \(the size of the cluster when this node last ran\) are present and 3 are needed/);
    assert.deepEqual(await Promise.all(half.map(isReady)), [false, false]);
  });

  test("a node that is stopped while it waits keeps its epochs", async (t) => {
    const { start } = await fleet(t, 2);
    const position = async (node) => {
      const socket = await connect(node.url);
      const { epoch, offset } = await join(socket, "kept");
      await publish(socket, "kept", "m", []);
      socket.disconnect();
      return { epoch, offset };
    };
    const alone = async () => {
      const node = await start(0, [], { "cluster.expected_nodes": 1 });
      await node.ready();
      const at = await position(node);
      assert.equal((await node.stop()).code, 0);
      return at;
    };
    const before = await alone();
    const waiting = await start(0, [1], THREE);
    await reports(waiting, /waiting for peers/);
    assert.equal((await waiting.stop()).code, 0);
    assert.deepEqual(await alone(), { epoch: before.epoch, offset: before.offset + 1 });
  });
});
