// A worker changes a socket's rooms before it has read another worker's opposite change.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import * as harness from "../../support/workers/harness.mjs";

const { connectTo, eventually, received } = harness;
const ROOMS = ["team", "chat:team"];

describe("a socket's worker and its node agree on its rooms", () => {
  const nodes = harness.sharedNodes(1);

  /** Makes two changes of a socket's rooms race: `other` runs on a second worker, and `own` on the socket's worker. */
  async function cross(rooms, other, own) {
    const [worker, sender] = await harness.startTwoWorkers(nodes);
    const [client, socket] = await connectTo(worker, nodes[0]);
    await socket.join(rooms);
    other(sender.io.in(socket.id));
    // The second worker writes its operation in the next event-loop iteration. The pause lets the node apply it before
    // either worker reads.
    await new Promise(setImmediate);
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 200);
    await own(socket, worker);
    // These acks arrive only after the node has applied the second worker's operation, and has reported the change.
    for (const { io } of [sender, worker]) await io.to("nobody").timeout(20_000).emitWithAck("applied");
    for (const room of ROOMS) worker.io.to(room).emit("news", room);
    worker.io.emit("news", "all");
    await eventually(() => received(client, "news").includes("all"));
    assert.deepEqual([...ROOMS.filter((room) => socket.rooms.has(room)), "all"], received(client, "news"));
    return socket;
  }

  const [leave, join] = ["socketsLeave", "socketsJoin"].map((call) => (room) => (selected) => selected[call](room));
  const CROSSINGS = {
    "a join that crosses a socketsLeave without an effect": [[], leave("team"), (socket) => socket.join("team")],
    "a leave that crosses a socketsJoin without an effect": [["team"], join("team"), (socket) => socket.leave("team")],
    "a needless join that crosses a socketsLeave": [["team"], leave("team"), (socket) => socket.join("team")],
    "a needless leave that crosses a socketsJoin": [[], join("team"), (socket) => socket.leave("team")],
    "a needless socketsJoin of its own worker": [["team"], leave("team"), ({ nsp }) => nsp.socketsJoin("team")],
    "a needless join with history": [["chat:team"], leave("chat:team"), (socket, { starling }) => starling.join(socket, "chat:team", { last: 1 })],
    "a socketsLeave that selects by a room which it has lost": [["team", "a"], leave("a"), ({ nsp }) => nsp.in("a").socketsLeave("team")],
    "a socketsJoin that selects by a room which it has lost": [["a"], leave("a"), ({ nsp }) => nsp.in("a").socketsJoin("team")],
    "a socketsJoin that selects by a room which it has gained": [[], join("a"), ({ nsp }) => nsp.in("a").socketsJoin("team")],
  };
  for (const [name, crossing] of Object.entries(CROSSINGS)) test(`after ${name}`, () => cross(...crossing));

  test("a separate worker's socketsLeave also undoes another worker's join that it has not learned of yet", async () => {
    const socket = await cross([], join("team"), ({ nsp }) => nsp.in("team").socketsLeave("team"));
    assert.ok(!socket.rooms.has("team"));
  });
});
