// A client of a node that pauses has every event of the HTTP API, or is disconnected.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import * as harness from "../../support/workers/harness.mjs";

const { connect, eventually, post, range, received } = harness;
const KEPT = 10;

describe("a node that its peers have given up for a while", () => {
  const nodes = harness.sharedNodes(3, `store.history.size = ${KEPT}`);

  test("closes the clients whose events it cannot fetch, and only those", async () => {
    const causes = new Map();
    const serve = (socket) => {
      socket.join(socket.handshake.auth.room);
      socket.on("disconnect", (_reason, cause) => causes.set(socket.handshake.auth.room, cause?.message));
    };
    const { io } = await harness.startWorker(nodes, (io) =>
      ["/", "/wide"].forEach((name) => io.of(name).on("connection", serve)),
    );
    await harness.healed(nodes);
    const open = (room, namespace) => connect(nodes[2], { auth: { room }, namespace });
    const [busy, calm, direct, chat] = await Promise.all(["busy", "calm", "direct", "chat:1"].map((it) => open(it)));
    const [wide, elsewhere] = [await open("wide", "/wide"), await connect(nodes[1], { auth: { room: "busy" } })];
    const publish = (target, event, n) => post(nodes[0], "publish", { ...target, event, args: [n] });
    const targets = [{ room: "calm" }, { room: "busy" }, { namespace: "/wide" }];
    await eventually(async () => {
      for (const target of targets) await publish(target, "subscribed", 0);
      return [busy, calm, wide, elsewhere].every(({ events }) => events.length > 0);
    });
    await harness.healed(nodes);

    const thaw = harness.freeze(nodes[2]);
    for (const node of nodes.slice(0, 2))
      await eventually(async () => (await node.metric("starling_cluster_members", { state: "down" })) === 1);
    for (const n of range(2 * KEPT)) {
      io.to("chat:1").emit("n", n);
      await Promise.all(targets.slice(n < 3 ? 0 : 1).map((target) => publish(target, "n", n)));
    }
    await publish({ room: direct.id }, "n", 0);
    thaw();

    await eventually(() => [busy, wide, direct].every(({ connected }) => !connected) && causes.size >= 3);
    for (const room of ["busy", "wide"]) assert.match(causes.get(room), /may have missed events/);
    assert.match(causes.get("direct"), /socket id/);
    const values = () => [calm, chat, elsewhere].map((client) => received(client, "n"));
    await eventually(() => values().flat().length >= 3 + 4 * KEPT);
    assert.deepEqual(values(), [range(3), range(2 * KEPT), range(2 * KEPT)]);
    const closes = (cause) => nodes[2].metric("starling_worker_gap_closes_total", { cause });
    assert.deepEqual([await closes("room"), await closes("node_link")], [2, 1]);
  });
});

describe("a join of a room that its node has not subscribed to", () => {
  const nodes = harness.sharedNodes(3);

  test("brings exactly the later events of the HTTP API, also while the room's owner is paused", async () => {
    const { io } = await harness.startWorker(nodes);
    const [client, rooms] = [await connect(nodes[0]), range(30).map((n) => `job:${n}`)];
    const publish = (n) => Promise.all(rooms.map((room) => post(nodes[1], "publish", { room, event: room, args: [n] })));
    await publish("before");
    await harness.healed(nodes);
    const thaw = harness.freeze(nodes[2]);
    await io.sockets.sockets.get(client.id).join(rooms);
    // The node that takes over a room commits its own publishes before the subscription reaches it.
    for (const n of range(3)) await publish(n);
    thaw();
    await eventually(() => client.events.length >= 3 * rooms.length);
    for (const room of rooms) assert.deepEqual(received(client, room), range(3));
  });
});

describe("the events for the id of a socket that its node has not subscribed to yet", () => {
  const nodes = harness.sharedNodes(1, `store.history.size = ${KEPT}`);
  const publishEarly = (io) =>
    io.use(async ({ id, handshake: { auth } }, proceed) => {
      for (const n of range(auth.count))
        await post(nodes[0], "publish", { room: id, event: "n", args: [n, "x".repeat(auth.bytes)] });
      proceed();
    });

  test("arrive, or close its client if one reply cannot hold them", async () => {
    await harness.startWorker(nodes, publishEarly, { recover: true });
    const whole = await connect(nodes[0], { auth: { count: 2 * KEPT, bytes: 1 } });
    await eventually(() => whole.events.length === 2 * KEPT);
    assert.deepEqual(received(whole, "n"), range(2 * KEPT));

    const cut = harness.client(nodes[0], { auth: { count: 2 * KEPT, bytes: 900_000 } });
    await harness.next(cut, "disconnect");
    assert.deepEqual(received(cut, "n"), []);
    assert.equal(await nodes[0].metric("starling_worker_gap_closes_total", { cause: "room" }), 1);
  });
});
