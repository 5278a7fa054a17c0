// One rebalance evens out a scale-up from three to five nodes, although the balancer ignores their load.

import assert from "node:assert/strict";
import { connect as dial, createServer } from "node:net";
import { describe, test } from "node:test";
import { connect, range } from "../support/client.mjs";
import { formed } from "../support/cluster.mjs";
import { fleet } from "../support/fleet.mjs";
import { listen } from "../support/ports.mjs";

const CLIENTS = Number(process.env.REBALANCE_CLIENTS ?? 60);
const OPTIONS = { transports: ["websocket"], reconnection: true, reconnectionDelay: 100, reconnectionDelayMax: 200 };

/** A TCP balancer that sends each connection to the next of `targets()`. */
async function roundRobin(t, targets) {
  let turn = 0;
  const server = createServer((client) => {
    const nodes = targets();
    const onward = dial(Number(new URL(nodes[(turn += 1) % nodes.length].url).port), "127.0.0.1");
    for (const [from, to] of [[client, onward], [onward, client]]) from.on("error", () => to.destroy()).pipe(to);
  });
  t.after(() => server.close());
  return listen(server);
}

/** Fills the first `before` of `size` nodes, lets the balancer use the first `after`, and runs one rebalance. */
async function rebalance(t, size, before, after) {
  const { start } = await fleet(t, size);
  const nodes = await Promise.all(range(0, size).map((n) => start(n, [0], { "store.kind": "memory" })));
  const [first, last] = [nodes[0], nodes.at(-1)];
  await Promise.all(nodes.map((node) => node.ready()));
  await formed(nodes);
  let [used, disconnects] = [before, 0];
  const url = await roundRobin(t, () => nodes.slice(0, used));
  const sockets = [];
  while (sockets.length < CLIENTS) sockets.push(...(await Promise.all(range(0, 30).map(() => connect(url, OPTIONS)))));
  sockets.forEach((socket) => socket.on("disconnect", () => (disconnects += 1)));
  used = after;
  const { code, output, errors } = await last.run("rebalance", "--over", String(Math.ceil(CLIENTS / 600)), "--wait", "--json");
  assert.equal(code, 0, errors);
  await first.until(() => sockets.every((socket) => socket.connected), "to have all clients back");
  const counts = await Promise.all(nodes.map((node) => node.metric("starling_connections")));
  t.diagnostic(`${counts.join("/")} after ${disconnects} disconnects`);
  return { counts, disconnects, report: JSON.parse(output.trimEnd().split("\n").at(-1)) };
}

describe("rebalancing in rounds", () => {
  test("behind round robin, no node ends a tenth above the mean", async (t) => {
    const { counts, disconnects, report } = await rebalance(t, 5, 3, 5);
    assert.ok(Math.max(...counts) <= (CLIENTS / 5) * 1.1, `${counts}`);
    assert.ok(disconnects <= 2 * CLIENTS, `${disconnects} disconnects`);
    assert.equal(report.nodes.reduce((sum, { told }) => sum + told, 0), disconnects);
  });

  test("it gives up if clients return to the same node", async (t) => {
    const { disconnects, report } = await rebalance(t, 2, 1, 1);
    assert.ok(disconnects <= CLIENTS / 2, `${disconnects} disconnects`);
    assert.match(report.nodes[0].why, /return to the same nodes/);
  });
});
