// Traffic that a stock server accepts, and what an application learns when a node does not.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import * as harness from "../../support/workers/harness.mjs";

const { connect, connectTo, eventually, next, range, received } = harness;
const nested = (depth, leaf) => (depth > 0 ? { in: nested(depth - 1, leaf) } : leaf);
const CHUNK = Buffer.alloc(100_000);

describe("traffic with the default limits", () => {
  const nodes = harness.sharedNodes(2);

  test("many namespaces, attachments, deep JSON and a large auth are accepted", async () => {
    const echo = (socket) => socket.on("echo", (value, reply) => reply(value));
    await harness.startWorker(nodes, (io) => io.of(/^\/n/).on("connection", echo));
    const client = await connect(nodes[0], { namespace: "/n", auth: { token: "x".repeat(500_000) } });
    await Promise.all(range(120).map((n) => next(client.io.socket(`/n${n}`), "connect")));
    for (const value of [range(10).map((n) => Buffer.alloc(900_000, n)), nested(998, "leaf")])
      assert.deepEqual(await client.timeout(20_000).emitWithAck("echo", value), value);
  });

  for (const to of ["socket", "room"]) {
    test(`an export of 40 MB to a ${to} reaches a client that falls behind`, async () => {
      const worker = await harness.startWorker(nodes);
      const [client, socket] = await connectTo(worker, nodes[0]);
      socket.join("user");
      const { ws } = client.io.engine.transport;
      const [pause, reader] = [() => ws.pause(), setInterval(() => ws.resume(), 200)];
      harness.defer(() => clearInterval(reader));
      client.on("chunk", pause);
      for (const n of range(400)) (to === "room" ? worker.io.to("user") : socket).emit("chunk", n, CHUNK);
      // The node replies to this after it has taken the whole export.
      await worker.io.to("nobody").timeout(20_000).emitWithAck("barrier");
      client.off("chunk", pause);
      await eventually(() => client.events.length === 400 || !client.connected);
      assert.deepEqual(received(client, "chunk"), range(400));
    });
  }

  test("disconnect names the limit for a POST that another node has forwarded", async () => {
    const [client, socket] = await connectTo(await harness.startWorker(nodes), nodes[0], { transports: ["polling"] });
    client.io.engine.transport.opts.port = new URL(nodes[1].url).port;
    client.emit("upload", "x".repeat(2e6));
    assert.match((await next(socket, "disconnect"))[1].message, /socketio.max_payload/);
  });

  for (const [transport, value, cause] of [
    ["websocket", "x".repeat(2e6), /socketio.max_payload/],
    ["polling", "x".repeat(2e6), /socketio.max_payload/],
    ["websocket", nested(1000), /limits.json_depth/],
  ]) {
    test(`disconnect names ${cause.source} over ${transport}`, async () => {
      const [client, socket] = await connectTo(await harness.startWorker(nodes), nodes[0], { transports: [transport] });
      client.emit("upload", value);
      assert.match((await next(socket, "disconnect"))[1].message, cause);
    });
  }
});

describe("traffic beyond workers.client_buffer", () => {
  const nodes = harness.sharedNodes(1, `workers.client_buffer = "1MiB"`);

  for (const [to, server] of [
    ["socket", {}],
    ["socket", { connectionStateRecovery: {} }],
    ["room", {}],
  ]) {
    test(`drain paces a download to a ${to} with ${JSON.stringify(server)}`, async () => {
      const [client, socket] = await connectTo(await harness.startWorker(nodes, undefined, { server }), nodes[0]);
      client.io.engine.transport.ws.pause();
      let sent = 0;
      const target = to === "room" ? socket.nsp.to(socket.id) : socket;
      const send = () => sent < 300 && target.emit("chunk", sent++, CHUNK);
      socket.conn.on("drain", send);
      send();
      await sleep(1000);
      assert.ok(sent < 100 && socket.conn.writeBuffer.length > 0, `${sent} chunks were sent`);
      client.io.engine.transport.ws.resume();
      await eventually(() => client.events.length === 300 && socket.conn.writeBuffer.length === 0);
    });
  }

  for (const transport of ["websocket", "polling"]) {
    test(`a ${transport} client that has stopped reading is closed`, async () => {
      const [client, socket] = await connectTo(await harness.startWorker(nodes), nodes[0], { transports: [transport] });
      const line = client.io.engine.transport;
      (line.ws ?? line).pause(() => {});
      harness.defer(() => line.ws?.terminate());
      for (const n of range(300)) socket.emit("chunk", n, CHUNK);
      assert.match((await next(socket, "disconnect"))[1].message, /workers.client_buffer/);
    });
  }
});
