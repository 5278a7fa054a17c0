// After a node was added: connections move to it when somebody asks, at a pace, and never more than asked for.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { after, describe, test } from "node:test";
import { closeAll, connect, freshRoom, join, publish, range, received } from "../support/client.mjs";
import { startCluster, starling } from "../support/cluster.mjs";
import { freeze } from "../support/freeze.mjs";
import { leastconn } from "../support/leastconn.mjs";
import { pause, until } from "../support/wait.mjs";

const WEBSOCKET = { transports: ["websocket"] };
const BACK = { ...WEBSOCKET, reconnection: true, reconnectionDelay: 100, reconnectionDelayMax: 200 };

/** Runs `starling rebalance` against a node to its end; each line that it prints, as JSON. */
async function rebalance(node, ...args) {
  const child = spawn(starling(), ["rebalance", "--json", ...args, "--admin", node.admin]);
  let [output, errors] = ["", ""];
  child.stdout.setEncoding("utf8").on("data", (text) => (output += text));
  child.stderr.setEncoding("utf8").on("data", (text) => (errors += text));
  const [code] = await once(child, "close");
  return { code, errors, answers: output.split("\n").filter(Boolean).map((line) => JSON.parse(line)) };
}

const counts = (nodes) => Promise.all(nodes.map((node) => node.metric("starling_connections")));
const told = async (nodes) => (await Promise.all(nodes.map((node) => node.metric("starling_rebalance_told_total")))).reduce((sum, n) => sum + n, 0);

describe("three processes, the last of which is new", () => {
  let cluster, proxy, some;
  const sockets = [];
  const partings = [];
  after(async () => {
    closeAll();
    await proxy?.close();
    cluster?.nodes.forEach((node) => node.end || node.child.kill("SIGCONT"));
    await cluster?.stop();
  });

  test("nothing moves before it was asked for, and a dry run only says what would", async () => {
    cluster = await startCluster(3);
    some = cluster.nodes.slice(0, 2);
    proxy = await leastconn(some);
    for (const _ of range(0, 120)) {
      const socket = await connect(proxy.url, BACK);
      socket.on("disconnect", (reason) => partings.push({ at: performance.now(), reason }));
      sockets.push(socket);
    }
    assert.equal((await counts(cluster.nodes))[2], 0);
    some.push(cluster.nodes[2]);
    const { code, answers } = await rebalance(cluster.nodes[2], "--dry-run");
    assert.equal(code, 0);
    const [{ mean, target, nodes, moving }] = answers;
    assert.deepEqual([mean, target, moving], [40, 44, false]);
    assert.deepEqual(nodes.map(({ limit }) => limit), [20, 20, 0]);
    await pause(500);
    assert.deepEqual([partings.length, await told(cluster.nodes)], [0, 0]);
  });

  test("no more than was asked for", async () => {
    const { code, answers, errors } = await rebalance(cluster.nodes[2], "--limit", "6", "--over", "1", "--wait");
    assert.equal(code, 0, errors);
    assert.deepEqual(answers.at(-1).nodes.map((node) => node.told), [3, 3, 0]);
    assert.match(answers.at(-1).nodes[0].why, /as many as were asked for/);
    await until(() => partings.length === 6, 15_000, () => `6 to leave, got ${partings.length}`);
    await until(() => sockets.every((socket) => socket.connected), 15_000, () => "everybody to be back");
    assert.equal(await told(cluster.nodes), 6);
  });

  test("until no node has a tenth more than the mean, at a pace, by the transport alone, and nothing is lost", async (t) => {
    const room = freshRoom();
    const sender = await connect(cluster.nodes[2].url, WEBSOCKET);
    const seen = sockets.map((socket) => {
      const list = [];
      let at;
      const enter = async () => {
        const history = at && { since: at.offset, epoch: at.epoch };
        const answer = await join(socket, room, history ? { history } : {});
        list.push(...(answer.history ?? []).map((item) => item.args[0]));
        at = answer;
      };
      socket.on("connect", enter);
      socket.on("m", (value) => list.push(value));
      return { list, enter };
    });
    await Promise.all(seen.map(({ enter }) => enter()));
    partings.length = 0;
    let [n, over] = [0, false];
    const talk = (async () => {
      while (!over) await publish(sender, room, "m", [(n += 1)]).then(() => pause(20));
    })();
    const began = performance.now();
    const { code, answers, errors } = await rebalance(cluster.nodes[2], "--over", "3", "--wait");
    assert.equal(code, 0, errors);
    const ms = performance.now() - began;
    const end = await counts(cluster.nodes);
    t.diagnostic(`${partings.length} of 120 moved in ${ms.toFixed()} ms: ${end}`);
    const { target, nodes } = answers[0];
    const needed = nodes.reduce((sum, { connections }) => sum + Math.max(0, connections - target), 0);
    assert.ok(end.every((count) => count <= target + 1), `${end} with a target of ${target}`);
    assert.ok(partings.length <= needed + 3, `${partings.length} moved where ${needed} were too many`);
    assert.deepEqual(new Set(partings.map(({ reason }) => reason)), new Set(["transport close"]));
    // A stalled process bunches departures, but never makes one early.
    for (const [index, { at }] of partings.entries()) {
      assert.ok(index < (36 / 3) * 1.5 * Math.max(1, (at - began) / 1_000), `${index + 1} moved within ${at - began} ms`);
    }
    over = true;
    await talk;
    await until(() => seen.every(({ list }) => list.includes(n)), 15_000, () => "the last message to be everywhere");
    for (const { list } of seen) {
      const once = [...new Set(list)];
      assert.deepEqual(once.toSorted((a, b) => a - b), range(1, n + 1), "nothing is lost");
    }
    const closed = await Promise.all(cluster.nodes.map((node) => node.metric("starling_connections_closed_total", { reason: "rebalanced" })));
    assert.equal(closed.reduce((sum, count) => sum + count, 0), 6 + partings.length);
  });

  test("where nothing would help nothing moves", async () => {
    const before = await told(cluster.nodes);
    const { code, answers } = await rebalance(cluster.nodes[0], "--wait");
    assert.equal(code, 0);
    assert.deepEqual(answers.map(({ moving }) => moving), [false]);
    assert.equal(await told(cluster.nodes), before);
  });

  test("while a node leaves, or does not answer, it is refused with the reason", async () => {
    freeze(cluster.nodes[1].child.pid);
    const silent = await rebalance(cluster.nodes[0]);
    assert.equal(silent.code, 1);
    assert.match(silent.errors, /gw-1 (did not say how many connections it has|is suspect)/);
    cluster.nodes[1].child.kill("SIGCONT");
    const alive = async (node) => (await node.cluster()).members.every(({ state }) => state === "alive");
    await until(async () => (await Promise.all(cluster.nodes.map(alive))).every(Boolean), 20_000, () => "all to be well");
    const last = cluster.nodes[2];
    last.child.kill("SIGTERM");
    await until(async () => (await cluster.nodes[0].cluster()).members[2].state === "draining", 15_000, () => "the leave to be heard");
    const leaving = await rebalance(cluster.nodes[0]);
    assert.equal(leaving.code, 1);
    assert.match(leaving.errors, /409.*gw-2 is draining/s);
    const itself = await rebalance(last).catch(() => ({ code: 3 }));
    assert.ok(itself.code === 3 || /this node stops/.test(itself.errors), JSON.stringify(itself));
    await last.exited;
  });
});

test("a single node has nobody to move connections to", async (t) => {
  const cluster = await startCluster(1);
  t.after(() => cluster.stop());
  const heard = received(await connect(cluster.nodes[0].url, WEBSOCKET), "disconnect");
  const { code, errors } = await rebalance(cluster.nodes[0]);
  assert.equal(code, 1);
  assert.match(errors, /there is no other node/);
  assert.deepEqual(heard, []);
  closeAll();
});
