// A graceful close: what a client has written reaches a handler, and its next handshake waits for a worker.

import assert from "node:assert/strict";
import { once } from "node:events";
import { connect as dial, createServer } from "node:net";
import { describe, test } from "node:test";
import * as harness from "../../support/workers/harness.mjs";

const { client, connect, defer, eventually, next, range, received, startWorker } = harness;
const ONE_WAY_MS = 40;
const TRANSPORTS = [["websocket"], ["polling"], ["polling", "websocket"]];

/** A relay with a round trip of 80 ms. As nginx does, it ends both directions when the node ends one. */
async function distant(node) {
  const sockets = new Set();
  const server = createServer({ noDelay: true }, (near) => {
    const far = dial({ port: Number(new URL(node.url).port), host: "127.0.0.1", noDelay: true });
    for (const [from, to] of [
      [near, far],
      [far, near],
    ]) {
      sockets.add(from);
      from.on("error", () => {});
      from.on("data", (bytes) => setTimeout(() => to.writable && to.write(bytes), ONE_WAY_MS));
      from.on("close", () => setTimeout(() => to.end(), ONE_WAY_MS));
    }
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  defer(() => server.close() && sockets.forEach((socket) => socket.destroy()));
  return { url: `http://127.0.0.1:${server.address().port}` };
}

/** A client that emits all the time. `written` lists the events that it has handed to an open transport. */
function talker(node, name, options) {
  const socket = Object.assign(client(node, options), { written: [] });
  socket.io.on("open", () => {
    const { engine } = socket.io;
    engine.on("flush", () => {
      if (engine.transport.ws && engine.transport.ws.readyState !== 1) return;
      for (const { data } of engine.writeBuffer)
        if (data?.startsWith('2["say"')) socket.written.push(JSON.parse(data.slice(1))[1]);
    });
  });
  let count = 0;
  const timer = setInterval(() => socket.connected && socket.emit("say", `${name} ${count++}`), 10);
  defer((socket.stop = () => clearInterval(timer)));
  return socket;
}

const allWritten = (talkers) => talkers.flatMap(({ written }) => written).sort();

async function assertNothingIsLost(node, close) {
  const handled = [];
  const setUp = (io) => io.on("connection", (socket) => socket.on("say", (text) => handled.push(text)));
  const worker = await startWorker([node], setUp);
  const relay = await distant(node);
  const talkers = TRANSPORTS.map((transports, n) => talker(relay, n, { transports }));
  await eventually(() => talkers.every(({ written }) => written.length > 20));
  await close(worker);
  await eventually(() => talkers.every(({ connected }) => !connected) && worker.io.sockets.sockets.size === 0);
  assert.deepEqual(handled.sort(), allWritten(talkers));
}

describe("a worker that stops", () => {
  const nodes = harness.sharedNodes(1);

  test("receives every event that its clients have written", () =>
    assertNothingIsLost(nodes[0], ({ starling }) => starling.close({ window: 0 })));

  test("receives the events that a client has queued during its upgrade", async () => {
    const handled = [];
    const setUp = (io) => io.on("connection", (socket) => socket.on("say", (text) => handled.push(text)));
    const { starling } = await startWorker(nodes, setUp);
    const socket = await connect(nodes[0], { transports: ["polling", "websocket"], upgrade: false });
    const { engine } = socket.io;
    const pause = engine.transport.pause.bind(engine.transport);
    const closed = next(socket, "disconnect");
    // The upgrade stands still after its probe until the node has begun to close the connection.
    engine.transport.pause = async (done) => {
      socket.emit("say", "queued");
      void starling.close({ window: 0 });
      await eventually(async () => (await stateOf(nodes[0], starling.id)) === "stopping");
      setTimeout(pause, 200, done);
    };
    engine._probe("websocket");
    assert.equal((await closed)[0], "transport close");
    await eventually(() => handled.length > 0);
    assert.deepEqual(handled, ["queued"]);
  });

  test("runs disconnect before the next worker runs connection for the same client", async () => {
    const steps = TRANSPORTS.map(() => []);
    const setUp = (io) =>
      io.on("connection", (socket) => {
        const own = steps[socket.handshake.auth.n];
        own.push("connection");
        socket.on("disconnect", () => own.push("disconnect"));
      });
    const old = await startWorker(nodes, setUp);
    const open = (transports, n) => connect(nodes[0], { transports, auth: { n }, reconnection: true });
    await Promise.all(TRANSPORTS.map(open));
    await startWorker(nodes, setUp);
    await old.starling.close({ window: 0 });
    await eventually(() => steps.every(({ length }) => length === 3));
    for (const own of steps) assert.deepEqual(own, ["connection", "disconnect", "connection"]);
  });

  test("leaves the clients that reconnect waiting for the next worker, without an error", async () => {
    const old = await startWorker(nodes);
    const sockets = await Promise.all(
      TRANSPORTS.map((transports) => connect(nodes[0], { transports, reconnection: true })),
    );
    const errors = [];
    for (const socket of sockets) socket.on("connect_error", (error) => errors.push(error));
    await old.starling.close({ window: 0 });
    await eventually(async () => (await nodes[0].metric("starling_worker_handshakes_waiting")) === sockets.length);
    await startWorker(nodes);
    await eventually(() => sockets.every(({ connected }) => connected));
    assert.deepEqual(errors, []);
  });

  test("with recover, costs its clients no event in either direction", async () => {
    // Events also join rooms, so a join is in flight when a connection ends.
    const setUp = (io) =>
      io.on("connection", (socket) => {
        socket.join("floor");
        socket.emit("welcome");
        socket.on("say", (text) => {
          if (socket.conn.transport.name === "websocket" || text.endsWith("0")) socket.join(text);
          io.to("floor").emit("said", text);
        });
      });
    const old = await startWorker(nodes, setUp, { recover: true });
    const relay = await distant(nodes[0]);
    const silent = await Promise.all(range(3).map((n) => connect(relay, { transports: TRANSPORTS[n], reconnection: true })));
    const talkers = TRANSPORTS.map((transports, n) => talker(relay, n, { transports, reconnection: true }));
    await eventually(() => talkers.every(({ written }) => written.length > 20));
    const { io } = await startWorker(nodes, setUp, { recover: true });
    await old.starling.close({ window: 0 });
    await eventually(() => io.sockets.sockets.size === 6 && [...silent, ...talkers].every((it) => it.connected));
    assert.ok([...silent, ...talkers].every(({ recovered }) => recovered));
    for (const socket of talkers) socket.stop();
    await eventually(() => talkers.every((socket) => socket.io.engine.writeBuffer.length === 0));
    const sent = allWritten(talkers);
    await eventually(() => silent.every((socket) => received(socket, "said").length >= sent.length));
    for (const socket of silent) assert.deepEqual(received(socket, "said").sort(), sent);
  });
});

describe("a node that drains", () => {
  const nodes = harness.sharedNodes(1);

  test("passes on every event that its clients have written", () =>
    assertNothingIsLost(nodes[0], () => nodes[0].stop("SIGTERM")));
});

async function stateOf(node, id) {
  const { nodes } = await (await fetch(`${node.admin}/api/workers`)).json();
  return nodes[0].workers.find((worker) => worker.id === id)?.state;
}

describe("a malformed packet", () => {
  const nodes = harness.sharedNodes(1);

  for (const [layer, malformed] of Object.entries({ "Engine.IO": "x", "Socket.IO": "4x" })) {
    test(`of ${layer} discards no earlier packet that waits for the worker`, async () => {
      const reasons = [];
      await startWorker(nodes, (io) => {
        io.use((_socket, proceed) => setTimeout(proceed, 200));
        io.on("connection", (socket) => socket.on("disconnect", (reason) => reasons.push(reason)));
      });
      const url = `${nodes[0].url}/socket.io/?EIO=4&transport=polling`;
      const { sid } = JSON.parse((await (await fetch(url)).text()).slice(1));
      // The slow middleware delays CONNECT (40), so DISCONNECT (41) is still queued when the malformed packet arrives.
      for (const body of ["40", "41", malformed]) await fetch(`${url}&sid=${sid}`, { method: "POST", body });
      await fetch(`${url}&sid=${sid}`);
      await eventually(() => reasons.length > 0);
      assert.deepEqual(reasons, ["client namespace disconnect"]);
    });
  }
});
