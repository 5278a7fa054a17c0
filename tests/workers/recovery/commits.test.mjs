// A client recovers while a message to its history room is still on its way to the room's owner.

import assert from "node:assert/strict";
import { Socket } from "node:net";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import * as harness from "../../support/workers/harness.mjs";

const { connect, eventually, next, received } = harness;

describe("a recovery on a node without members of a history room", () => {
  const nodes = harness.sharedNodes(2);

  test("replays a message that is committed late in the room's order", async (t) => {
    const options = { recover: true };
    const prompt = await harness.startWorker(nodes, (io) => io.on("connection", (socket) => socket.join("chat:late")), options);
    const connects = t.mock.method(Socket.prototype, "connect");
    const delayed = await harness.startWorker(nodes, undefined, { ...options, serveClients: false });
    const isToFirst = (socket) => socket.remotePort === Number(new URL(nodes[0].admin).port);
    const submitting = connects.mock.calls.map((call) => call.this).filter(isToFirst);
    const client = await connect(nodes[1]);
    // Make the worker send its stored events to the first node. It picks that node at random, and then keeps using it.
    const random = t.mock.method(Math, "random", () => 0);
    delayed.io.to("chat:late").emit("said", "first");
    random.mock.restore();
    await next(client, "said");
    client.io.engine.close();
    await eventually(() => prompt.io.sockets.sockets.size === 0);

    for (const socket of submitting) socket.cork();
    delayed.io.to("chat:late").emit("said", "delayed");
    await sleep(100);
    prompt.io.to("chat:late").emit("said", "prompt");
    await eventually(async () => (await prompt.starling.history("chat:late", { last: 9 })).events.length === 2);
    client.connect();
    await sleep(500);
    for (const socket of submitting) socket.uncork();
    await eventually(() => received(client, "said").length === 3);
    assert.deepEqual([client.recovered, received(client, "said")], [true, ["first", "prompt", "delayed"]]);
  });
});
