// When a worker writes its frames, on a virtual clock.

import assert from "node:assert/strict";
import { Socket } from "node:net";
import { test } from "node:test";
import { advance, compute, reach, settle } from "./clock.mjs";
import { connectClients, mockCluster } from "./mock_cluster.mjs";

/** Returns the function that counts the writes with this text. */
function watchWrites(t, text) {
  const { mock } = t.mock.method(Socket.prototype, "write");
  return () => mock.calls.filter((call) => call.arguments[0].includes(text)).length;
}

for (const [size, ms] of [[1, 0], [2, 1], [4, 3], [23, 20]]) {
  test(`with ${size} nodes, broadcasts for a room without known members wait ${ms} ms and share a write`, async (t) => {
    const { io } = await mockCluster(t, size);
    const writes = watchWrites(t, "result");
    io.to("job").emit("result");
    if (ms > 0) await advance(ms - 0.5);
    io.to("job").emit("result");
    assert.equal(writes(), 0);
    await advance(ms > 0 ? 0.5 : 0);
    assert.equal(writes(), size);
  });
}

/** Five clients send an event together. Resolves to the number of writes of replies before each handler, and in all. */
async function burst(t, handler, call = (work) => work()) {
  const { io, nodes } = await mockCluster(t, 2);
  const [seen, writes] = [[], watchWrites(t, "reply")];
  io.on("connection", (socket) => socket.on("work", () => call(() => handler(socket, seen.push(writes())))));
  const send = await connectClients(io, nodes[0], 5);
  send("work");
  await reach(() => seen.length === 5);
  await settle();
  return [...seen, writes()];
}

function slow(socket) {
  compute(25);
  socket.emit("reply");
}

test("a finished reply does not wait for the handlers of other clients", async (t) => {
  assert.deepEqual(await burst(t, slow), [0, 1, 2, 3, 4, 5]);
});

test("a reply from a later callback waits for at most one other", async (t) => {
  assert.deepEqual(await burst(t, slow, setImmediate), [0, 0, 1, 2, 3, 4]);
});

test("a held broadcast leaves for all nodes between handlers that send nothing", async (t) => {
  const handler = (socket, number) => (number === 1 ? socket.to("job").emit("reply") : compute(25));
  assert.deepEqual(await burst(t, handler), [0, 0, 2, 2, 2, 2]);
});

test("the replies of quick handlers share one write", async (t) => {
  assert.deepEqual(await burst(t, (socket) => socket.emit("reply")), [0, 0, 0, 0, 0, 1]);
});
