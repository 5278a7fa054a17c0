// A worker's links break while it broadcasts, and the clients of another worker stay connected.

import assert from "node:assert/strict";
import { before, describe, test } from "node:test";
import { LinkRelay } from "../../support/link_relay.mjs";
import { until } from "../../support/wait.mjs";
import { connect, defer, eventually, next, range, received, sharedNodes, startWorker } from "../../support/workers/harness.mjs";

describe("a worker that loses links", () => {
  const [relays, environments] = [[], []];
  before(async () => {
    for (const index of range(3)) relays.push(await LinkRelay.start(() => nodes[index].admin));
    environments.push(...relays.map(({ url }) => ({ STARLING_SERVER__ADMIN_URL: url })));
  });
  const nodes = sharedNodes(3, "", undefined, environments);
  const each = (some, action) => some.forEach((relay) => relay[action]("shaky"));
  const closes = () => nodes[0].metric("starling_worker_gap_closes_total", { cause: "link" });
  const start = (name, options) => startWorker(nodes, undefined, { url: relays[0].url, name, recover: true, ...options });

  /**
   * A steady worker with a client on each node, and a shaky one without clients. A worker submits all its stored events
   * through the link that it chose for the first. With `avoided`, the shaky one chooses none of those relays.
   */
  async function setUp(chat, options, avoided = []) {
    const [steady, causes] = [await start("steady"), []];
    steady.io.on("connection", (socket) => {
      socket.on("disconnect", (_reason, cause) => causes.push(cause?.message));
      socket.on("enter", (reply) => steady.starling.join(socket, chat, { last: 0 }).then(reply));
      socket.join("room");
    });
    const clients = await Promise.all(nodes.map((node) => connect(node, { reconnection: true })));
    for (const client of clients) await client.emitWithAck("enter");
    const shaky = await start("shaky", { serveClients: false, ...options });
    defer(() => each(relays, "restore"));
    const sentTo = [];
    const send = (rooms, padding = "") => {
      for (const room of range(10).map((n) => rooms[n % rooms.length]))
        shaky.io.to(room).emit("n", sentTo.push(room) - 1, padding);
    };
    // Stored events overtake the others if the new link takes 2 s, as it can on a busy machine.
    const streams = (all) => [all.filter((n) => sentTo[n] === chat), all.filter((n) => sentTo[n] !== chat)];
    const arrived = async (some = clients) => {
      await eventually(() => some.every((client) => received(client, "n").length >= sentTo.length));
      for (const client of some) assert.deepEqual(streams(received(client, "n")), streams(range(sentTo.length)));
    };
    const cut = (some) => {
      each(some, "cut");
      return eventually(() => shaky.starling.nodes.length === nodes.length - some.length);
    };
    await cut(avoided);
    send(["room", chat]);
    each(avoided, "restore");
    await eventually(() => shaky.starling.nodes.length === nodes.length);
    await arrived();
    return { steady, shaky, clients, causes, send, arrived, cut };
  }

  for (const count of [1, 3]) {
    test(`every kind of operation arrives once and in order after a break of ${count} of 3`, async () => {
      const [chat, broken] = [`chat:${count}`, relays.slice(0, count)];
      const { shaky, clients, causes, send, arrived, cut } = await setUp(chat);
      each(broken, "mute");
      send(["room", chat]);
      await cut(broken);
      shaky.io.socketsJoin("later");
      shaky.io.timeout(1).emit("with ack", 1, () => {});
      const stored = shaky.starling.stored(() => send([chat, "later"]));
      each(broken, "restore");
      await stored;
      send(["room"]);
      await arrived();
      for (const client of clients) assert.deepEqual(received(client, "with ack"), [1]);
      assert.equal((await shaky.starling.history(chat, { last: 100 })).events.length, 15);
      assert.deepEqual(causes, []);
    });
  }

  test("stored events that did not wait for the link are not repeated", async () => {
    const { send, arrived, cut } = await setUp("chat:long");
    await cut([relays[0]]);
    send(["chat:long"]);
    await arrived();
    each(relays, "restore");
    send(["room"]);
    await arrived();
  });

  test("a session that recovers at the node without the link gets nothing twice", async () => {
    const { clients, send, arrived, cut } = await setUp("chat:recovered");
    await cut([relays[0]]);
    send(["chat:recovered", "room"]);
    await arrived(clients.slice(1));
    clients[1].io.uri = nodes[0].url;
    clients[1].io.engine.close();
    await next(clients[1], "connect");
    assert.ok(clients[1].recovered);
    each(relays, "restore");
    send(["room"]);
    await arrived();
  });

  for (const recover of [true, false]) {
    test(`what it has emitted to a socket follows that to another worker, with recover: ${recover}`, async () => {
      const shaky = await start("shaky", { resume: true, recover });
      const client = await connect(nodes[0]);
      const socket = shaky.io.sockets.sockets.get(client.id);
      await socket.join("saved");
      const resumed = next((await start("steady", { resume: true, recover })).io, "connection");
      each(relays, "mute");
      socket.emit("result", 42);
      each(relays, "cut");
      await resumed;
      await eventually(() => shaky.starling.nodes.length === 0);
      each(relays, "restore");
      await eventually(() => shaky.starling.nodes.length === 3);
      shaky.io.emit("end");
      await next(client, "end");
      assert.deepEqual(received(client, "result"), [42]);
    });
  }

  test("it waits for a new link before it closes", async () => {
    const { shaky, send, arrived, cut } = await setUp("chat:closing");
    await cut(relays);
    send(["room"]);
    each(relays, "restore");
    await shaky.starling.close({ window: 0 });
    await arrived();
  });

  test("if it could not keep everything, only the members of those rooms are closed, and do not recover", async () => {
    const { steady, shaky, clients, causes, send, cut } = await setUp("chat:full", { maxBufferSize: 100_000 });
    const [earlier, bystander] = [await closes(), await connect(nodes[0], { reconnection: true })];
    await steady.io.sockets.sockets.get(bystander.id).leave("room");
    await cut(relays);
    send(["room"], "x".repeat(10_000));
    shaky.io.to(bystander.id).emit("kept", 1);
    each(relays, "restore");
    await Promise.all([next(bystander, "kept"), ...clients.map((client) => next(client, "connect"))]);
    assert.ok(clients.every((client) => !client.recovered));
    assert.match(causes[0], /while a worker or an emitter had no link/);
    assert.equal(await closes(), earlier + 1);
  });

  test("if it is gone, a node takes its last operations from the others, and repeats none if it returns", async () => {
    const { shaky, clients, causes, send, arrived, cut } = await setUp("chat:dead", {}, [relays[0]]);
    each([relays[0]], "mute");
    // Send the stored events first. A node delivers a stored event only after the bulk joins and leaves that its peers
    // have. The muted node will not receive those below in time, and would disconnect the client that they affect.
    send(["chat:dead"]);
    await arrived();
    shaky.io.socketsJoin(["later", "left"]);
    shaky.io.socketsLeave("left");
    shaky.io.to("left").emit("n", -1);
    shaky.io.emit("binary", Buffer.from("bytes"));
    send(["later"]);
    await arrived(clients.slice(1));
    await cut(relays);
    await arrived();
    each(relays, "restore");
    send(["room"]);
    await arrived();
    assert.deepEqual([received(clients[0], "binary").map(String), causes], [["bytes"], []]);
  });

  test("if it never returns to one node, and no peer can repeat its events, that node's clients recover", async () => {
    const { clients, causes, send, arrived, cut } = await setUp("chat:gone");
    await cut([relays[0]]);
    send(["room"], "x".repeat(60_000));
    await until(() => causes.length > 0, 90_000, () => "the node to close its client");
    await arrived();
    assert.deepEqual([clients[0].recovered, causes.length], [true, 1]);
  });
});
