// How a worker shares its event loop between queued client packets and other callbacks, on a virtual clock.

import assert from "node:assert/strict";
import { test } from "node:test";
import { compute, reach, settle } from "./clock.mjs";
import { connectClients, KIND, mockCluster, MockNode, w } from "./mock_cluster.mjs";

const CLIENTS = 200;

/** Makes every client send an event that takes 4 ms. `handled` counts them. @param {import("node:test").TestContext} t */
async function withBacklog(t) {
  const { io, nodes } = await mockCluster(t, 1);
  const backlog = { nodes, handled: 0 };
  io.on("connection", (socket) => socket.on("work", () => compute(4, backlog.handled++)));
  (await connectClients(io, nodes[0], CLIENTS))("work");
  await reach(() => backlog.handled > 0);
  return backlog;
}

for (const [otherMs, most] of [[0, 3], [8, 18]]) {
  test(`between callbacks of ${otherMs} ms, one event-loop iteration handles ${most} events of 4 ms`, async (t) => {
    const [backlog, passes] = [await withBacklog(t), []];
    let before = backlog.handled;
    await reach(() => {
      passes.push(backlog.handled - before);
      before = backlog.handled;
      compute(otherMs);
      return before === CLIENTS;
    });
    assert.equal(Math.max(...passes), most);
  });
}

test("a latency probe waits behind queued client packets, but linking to a new node does not", async (t) => {
  const backlog = await withBacklog(t);
  const [home] = backlog.nodes;
  const replies = () => home.received(KIND.timings).filter((fields) => fields.json().probed).length;
  const added = new MockNode(1, backlog.nodes);
  backlog.nodes.push(added);
  await added.start();
  home.send(w.begin(46));
  home.list([]);
  await reach(() => added.link !== undefined);
  assert.ok(backlog.handled < CLIENTS && replies() === 0, `${backlog.handled}`);
  await reach(() => backlog.handled === CLIENTS);
  await settle();
  assert.equal(replies(), 1);
});
