// Workers that are absent, killed, stopped or slow, and nodes that are slow, drained or killed.

import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, test } from "node:test";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import * as harness from "../../support/workers/harness.mjs";

const { client, connect, connectTo, eventually, next, range, received, startTwoWorkers, startWorker } = harness;

describe("failures", () => {
  const nodes = harness.sharedNodes(3, 'limits.bytes_per_second = "1GB"');

  const startProcess = (name, options) => harness.startProcess(nodes, name, options);
  const connectSix = () => Promise.all(range(6).map((index) => connect(nodes[index % 3], { reconnection: true })));
  const workersOf = (clients) => Promise.all(clients.map((each) => each.timeout(20_000).emitWithAck("worker")));
  const reconnects = (clients) => Promise.all(clients.map((each) => next(each, "connect")));

  test("without a worker the handshake waits, and a client connects once there is one", async () => {
    const ann = client(nodes[0]);
    await eventually(async () => (await nodes[0].metric("starling_worker_handshakes_waiting")) === 1);
    await startWorker(nodes);
    await eventually(() => ann.connected);
  });

  test("the clients of a killed worker reconnect to the standby", async () => {
    const [active] = await Promise.all([startProcess("active"), startProcess("standby", { standby: true })]);
    const clients = await connectSix();
    assert.deepEqual(await workersOf(clients), Array(6).fill("active"));
    active.kill("SIGKILL");
    await reconnects(clients);
    assert.deepEqual(await workersOf(clients), Array(6).fill("standby"));
  });

  test("a worker that stops runs its disconnect handlers and exits, and its clients move", async () => {
    const old = await startProcess("old");
    const clients = await connectSix();
    await startProcess("new");
    old.kill("SIGTERM");
    const [, exit] = await Promise.all([reconnects(clients), once(old, "close")]);
    assert.deepEqual(exit, [0, null]);
    assert.equal(old.output.match(/^disconnect: /gm).length, 6);
    assert.deepEqual(await workersOf(clients), Array(6).fill("new"));
  });

  test("a suspended worker makes the node stop reading its client, and nothing is lost", async () => {
    const worker = await startProcess("slow");
    const ann = await connect(nodes[0]);
    const [count, padding] = [400, "x".repeat(64 * 1024)];
    worker.kill("SIGSTOP");
    const replies = range(count).map((n) => ann.emitWithAck("echo", n, padding));
    // The client has sent all that it can when its buffer stays the same for several polls.
    const buffered = () =>
      ann.io.engine.writeBuffer.length * padding.length + ann.io.engine.transport.ws.bufferedAmount;
    const samples = [];
    await eventually(() => samples.unshift(buffered()) > 15 && samples[0] === samples[15]);
    assert.ok(buffered() > (count * padding.length) / 4, `the client has only ${buffered()} bytes left`);
    worker.kill("SIGCONT");
    assert.deepEqual(await Promise.all(replies), range(count));
  });

  test("a suspended node costs volatile events first and then its link, and its clients reconnect", async () => {
    const worker = await startWorker(nodes.slice(2).concat(nodes.slice(0, 2)), undefined, { maxBufferSize: 8 << 20 });
    const [ann] = await connectTo(worker, nodes[2], { reconnection: true });
    const bulk = Buffer.alloc(256 * 1024);
    const send = async (target) => {
      target.emit("bulk", bulk);
      await nextTurn();
    };
    const socket = worker.io.sockets.sockets.get(ann.id);
    const thaw = harness.freeze(nodes[2]);
    for (let n = 0; n < 200; n++) await send(socket.volatile);
    assert.ok(socket.connected);
    for (let n = 0; n < 200 && socket.connected; n++) await send(socket);
    assert.deepEqual(harness.codes(worker).slice(-2), ["volatile_dropped", "overflow"]);
    thaw();
    await next(ann, "connect");
    assert.equal(worker.io.sockets.sockets.size, 1);
  });

  for (const [how, signal, index] of [
    ["drained", "SIGTERM", 1],
    ["killed", "SIGKILL", 0],
  ]) {
    test(`the clients of a ${how} node recover on another without loss, and the workers link again`, async () => {
      // The previous test suspended or restarted a node.
      for (const node of nodes) {
        await eventually(
          async () => (await node.cluster()).members.filter(({ state }) => state === "alive").length === 3,
        );
      }
      await harness.healed(nodes);
      const room = `chat:${how}`;
      const setUp = (io) => io.on("connection", (socket) => socket.join([room, "plain"]));
      const workers = await startTwoWorkers(nodes, setUp, { server: { connectionStateRecovery: {} } });
      const clients = await connectSix();
      // A load balancer would choose another node.
      for (const each of clients) each.io.uri = nodes[2].url;
      let [sent, stopped] = [0, false];
      const traffic = (async () => {
        for (; !stopped; await sleep(10)) workers[0].io.to(sent % 2 ? room : "plain").emit("n", sent++);
      })();
      try {
        await eventually(() => clients.every((each) => each.events.length > 4));
        await Promise.all([reconnects([clients[index], clients[index + 3]]), nodes[index].stop(signal)]);
      } finally {
        stopped = true;
      }
      await traffic;
      await eventually(() => clients.every((each) => received(each, "n").includes(sent - 1)));
      for (const each of clients) assert.deepEqual(received(each, "n"), range(sent));
      await nodes[index].start();
      await eventually(() => workers.every(({ starling }) => starling.nodes.length === 3));
      const late = await connect(nodes[index]);
      for (const { io } of workers) io.emit("hello", 1);
      await eventually(() => received(late, "hello").length === 2);
    });
  }
});
