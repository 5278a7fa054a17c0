// Connection state recovery that the cluster holds.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { describe, test } from "node:test";
import { freePorts } from "../../support/cluster.mjs";
import * as harness from "../../support/workers/harness.mjs";

const { connect, connectTo, eventually, next, post, range, received } = harness;
const [{ client: REDIS_PORT }] = await freePorts(1);
const OPTIONS = { server: { connectionStateRecovery: {} } };

/** Makes a client lose its connection. With `silently` the node does not notice, and goes on sending. */
function drop(client, silently) {
  const { engine } = client.io;
  const { ws } = engine.transport;
  if (silently) engine.transport.doClose = () => {};
  harness.defer(() => ws.terminate());
  engine.transport.onError("cut");
}

/** Resolves to true if the client has recovered, and otherwise to the reason that the node has counted. */
async function reconnect(client, node) {
  const counters = async () =>
    (await (await fetch(`${node.admin}/metrics`)).text()).match(/^starling_recoveries_total.*/gm);
  const before = await counters();
  client.io.uri = node.url;
  await next(client.connect(), "connect");
  return client.recovered || (await counters()).find((line) => !before.includes(line))?.split('"')[1];
}

/** The arguments of the client's events `n`, once everything that a worker has sent has arrived. */
async function settled(client, { io }) {
  await io
    .to(client.id)
    .timeout(20_000)
    .emitWithAck("settled", void client.once("settled", (_, reply) => reply()));
  return received(client, "n");
}

describe("recovery", () => {
  const nodes = harness.sharedNodes(3, "store.history.size = 5");
  const start = (setUp, options = OPTIONS) => harness.startWorker(nodes, setUp, options);
  const publish = (room, n) => post(nodes[2], "publish", { room, event: "n", args: [n] });

  async function member(worker, rooms, node = nodes[0]) {
    const [client, socket] = await connectTo(worker, node);
    socket.join(rooms);
    await settled(client, worker);
    return [client, socket];
  }

  for (const silently of [false, true]) {
    const when = silently ? "before its node has noticed" : "while it is offline";

    test(`a client gets what every source has sent ${when}`, async () => {
      const [worker, other] = [await start(), await start()];
      const chat = `chat:${silently}`;
      const [ann, socket] = await member(worker, ["plain", chat]);
      socket.data.cart = 3;
      const { id } = ann;
      const expected = [];
      for (const node of [nodes[1], nodes[1], nodes[0]]) {
        const own = [worker, other].map(({ io }) => io.sockets.sockets.get(id)).find(Boolean);
        drop(ann, silently);
        if (!silently) await next(own, "disconnect");
        const n = () => expected[expected.push(`event ${expected.length}`) - 1];
        own.emit("n", n());
        own.to("plain").emit("n", "excluded");
        for (const target of [["plain", chat], ...Array(8).fill(chat), id, []]) own.nsp.to(target).emit("n", n());
        for (const each of [worker, other]) await each.starling.history(chat, { last: 1 });
        for (const room of ["plain", chat, id, undefined]) await publish(room, n());
        assert.equal(await reconnect(ann, node), true);
        const got = await settled(ann, worker);
        assert.deepEqual(got.toSorted(), expected.toSorted());
        const ofWorker = expected.slice(-16, -4);
        assert.deepEqual(
          got.filter((each) => ofWorker.includes(each)),
          ofWorker,
        );
        const sockets = await worker.io.in("plain").fetchSockets();
        assert.deepEqual(
          sockets.map((each) => [each.id, each.data]),
          [[id, { cart: 3 }]],
        );
      }
    });

    test(`a client gets a room's stored messages up to its removal ${when}`, async () => {
      const worker = await start();
      const rooms = ["private", `chat:private:${silently}`];
      const [[ann, socket], [bob]] = [await member(worker, rooms), await member(worker, rooms)];
      const send = async (n) => {
        await Promise.all([next(bob, "n"), publish(rooms[0], n)]);
        await Promise.all([next(bob, "n"), worker.io.to(rooms[1]).emit("n", n + 1)]);
      };
      drop(ann, silently);
      if (!silently) await next(socket, "disconnect");
      await send(0);
      worker.io.in(socket.id).socketsLeave(rooms);
      await worker.io.to("nobody").timeout(20_000).emitWithAck("applied");
      await send(2);
      assert.equal(await reconnect(ann, nodes[1]), true);
      assert.deepEqual((await settled(ann, worker)).toSorted(), [0, 1]);
    });

    test(`joins, leaves and disconnects apply ${when}`, async () => {
      const worker = await start();
      const { io } = worker;
      const members = [];
      for (const name of ["left", "joined", "api-left", "kicked", "api-kicked"])
        members.push(await member(worker, name === "joined" ? name : [name, "private"]));
      for (const [client] of members) drop(client, silently);
      if (!silently) await eventually(() => io.sockets.sockets.size === 0);
      await post(nodes[1], "leave", { room: "api-left", rooms: ["private"] });
      await post(nodes[1], "disconnect", { room: "api-kicked" });
      io.to("private").emit("n", 0);
      io.in("left").socketsLeave("private");
      io.in("joined").socketsJoin("private");
      io.in("kicked").disconnectSockets();
      io.to("private").emit("n", 1);
      const results = [];
      for (const [client] of members) results.push([await reconnect(client, nodes[1])]);
      io.to("private").emit("n", 2);
      for (const [at, [client]] of members.entries()) results[at].push(await settled(client, worker));
      assert.deepEqual(results, [
        [true, [0]],
        [true, [1, 2]],
        [true, []],
        ["ended", []],
        ["ended", []],
      ]);
    });
  }

  test("a flood fails only the recovery of its own room, and a forged token recovers nothing", async () => {
    const worker = await start();
    const clients = [];
    for (const room of ["quiet", "busy", "quiet"]) clients.push((await member(worker, room))[0]);
    // The flood can stall the nodes, so the records must be replicated first. A recovery waits for that.
    for (const each of clients) {
      drop(each);
      assert.equal(await reconnect(each, nodes[0]), true);
      drop(each);
    }
    await eventually(() => worker.io.sockets.sockets.size === 0);
    worker.io.to("quiet").emit("n", 0);
    for (const n of range(16)) worker.io.to("busy").emit("n", n, Buffer.alloc(512 * 1024));
    await worker.io.timeout(20_000).emitWithAck("applied");
    clients[2]._lastOffset = "forged";
    for (const [at, result] of [true, "not_retained", "bad_token"].entries())
      assert.equal(await reconnect(clients[at], nodes[1]), result);
    assert.deepEqual(await Promise.all(clients.map((each) => settled(each, worker))), [[0], [], []]);
    drop(clients[2]);
    Object.assign(clients[2], { _pid: "A".repeat(22), _lastOffset: "forged" });
    assert.equal(await reconnect(clients[2], nodes[1]), "bad_token");
    // The next test shares these nodes.
    await harness.healed(nodes);
  });

  test("a session with many rooms survives a crash of the only worker", async () => {
    const old = await harness.startProcess(nodes, "old", OPTIONS);
    const ann = await connect(nodes[0]);
    await ann.emitWithAck("keep", range(200).map(String), { cart: 3 });
    await ann.emitWithAck("saved");
    old.kill("SIGKILL");
    await next(ann, "disconnect");
    await publish("199", 0);
    const worker = await start((io) => io.on("connection", (socket) => socket.emit("n", 1)));
    assert.equal(await reconnect(ann, nodes[1]), true);
    assert.deepEqual(await settled(ann, worker), [0, 1]);
    const { rooms, data } = worker.io.sockets.sockets.get(ann.id);
    assert.deepEqual([rooms.size, data], [201, { cart: 3 }]);
  });

  test("a session expires, and survives a refusal by middleware", async () => {
    let refusal;
    const setUp = (io) => io.use((_socket, go) => go(refusal));
    const worker = await start(setUp, { server: { connectionStateRecovery: { skipMiddlewares: false } } });
    const [ann] = await member(worker, "plain");
    drop(ann);
    refusal = new Error("not now");
    await next(ann.connect(), "connect_error");
    refusal = undefined;
    worker.io.to("plain").emit("n", 0);
    assert.equal(await reconnect(ann, nodes[1]), true);
    assert.deepEqual(await settled(ann, worker), [0]);
    await Promise.all([next(ann, "disconnect"), worker.starling.close({ window: 0 })]);
    await start(undefined, { server: { connectionStateRecovery: { maxDisconnectionDuration: 1 } } });
    assert.equal(await reconnect(ann, nodes[1]), "expired");
  });

  test("socket.emit reaches only the socket's node", async () => {
    const [worker] = [await start(), await start()];
    const [ann, socket] = await member(worker, []);
    const bytes = () => nodes[1].metric("starling_worker_bytes_total");
    const before = await bytes();
    socket.emit("n", "x".repeat(500_000));
    assert.equal((await settled(ann, worker)).length, 1);
    assert.ok((await bytes()) - before < 100_000);
  });

  for (const how of ["frozen", "restarted"]) {
    test(`a client of a ${how} node gets its own events and the broadcasts`, async () => {
      await harness.healed(nodes);
      const worker = await start();
      const [ann] = await member(worker, ["plain", "chat:lost"], nodes[1]);
      // A recovery completes only when the session's record is replicated.
      drop(ann);
      assert.equal(await reconnect(ann, nodes[1]), true);
      const socket = worker.io.sockets.sockets.get(ann.id);
      harness.freeze(nodes[1]);
      drop(ann);
      socket.emit("n", 0);
      worker.io.to("chat:lost").emit("n", 1);
      socket.emit("n", 2);
      worker.io.to("plain").emit("n", 3);
      if (how === "restarted") await nodes[1].stop("SIGKILL").then(() => nodes[1].start());
      assert.equal(await reconnect(ann, nodes[how === "restarted" ? 1 : 2]), true);
      assert.deepEqual(await settled(ann, worker), range(4));
    });
  }
});

describe("recovery on one node", () => {
  const nodes = harness.sharedNodes(1);

  test("a client gets the broadcasts from the time in which the node was stopped", async () => {
    const { io, starling } = await harness.startWorker(nodes, undefined, OPTIONS);
    const ann = await connect(nodes[0]);
    await nodes[0].stop();
    io.emit("n", 0);
    await nodes[0].start();
    await eventually(() => starling.nodes.length === 1);
    assert.equal(await reconnect(ann, nodes[0]), true);
    await eventually(() => harness.received(ann, "n").length === 1);
  });

  test("a client does not recover if the worker could not keep those broadcasts", async () => {
    const { io, starling } = await harness.startWorker(nodes, undefined, { ...OPTIONS, maxBufferSize: 100_000 });
    const ann = await connect(nodes[0]);
    await nodes[0].stop();
    await eventually(() => starling.nodes.length === 0);
    for (const n of range(20)) io.emit("n", n, "x".repeat(10_000));
    await nodes[0].start();
    await eventually(() => starling.nodes.length === 1);
    assert.equal(await reconnect(ann, nodes[0]), "not_retained");
  });
});

describe("recovery with the Redis bridge", () => {
  const bridge = `bridge.redis = { url = "redis://127.0.0.1:${REDIS_PORT}", channels = [{ name = "jobs" }] }`;
  const nodes = harness.sharedNodes(2, bridge);

  test("a client gets what was published on Redis while it was offline", async () => {
    const redis = spawn("redis-server", ["--port", REDIS_PORT, "--bind", "127.0.0.1", "--save", ""], {
      stdio: "ignore",
    });
    harness.defer(() => redis.kill("SIGKILL"));
    const leaders = () => Promise.all(nodes.map((node) => node.metric("starling_bridge_leads")));
    await eventually(async () => (await leaders()).includes(1));
    const join = (io) => io.on("connection", (socket) => socket.join("plain"));
    const worker = await harness.startWorker(nodes, join, OPTIONS);
    const [ann, bob] = [await connect(nodes[0]), await connect(nodes[0])];
    await Promise.all([ann, bob].map((each) => settled(each, worker)));
    for (const data of range(3)) {
      if (data === 1) await settled(ann, worker).then(() => drop(ann));
      const message = JSON.stringify({ channel: "plain", event: "n", data });
      execFileSync("redis-cli", ["-p", REDIS_PORT, "publish", "jobs", message]);
      await next(bob, "n");
    }
    assert.equal(await reconnect(ann, nodes[1]), true);
    assert.deepEqual(await settled(ann, worker), range(3));
  });
});
