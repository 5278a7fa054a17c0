// Rooms that forget nothing, against real nodes: connections are cut and nodes are killed under them.

import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { io } from "socket.io-client";
import { Room } from "../dist/room.js";
import { ask, closeAll, connect, done, freshRoom, join, publish, range, received, refused, upgraded } from "../../tests/support/client.mjs";
import { startCluster } from "../../tests/support/cluster.mjs";
import { Way } from "../../tests/support/returning.mjs";
import { until } from "../../tests/support/wait.mjs";

const SOON_MS = 15_000;

describe("a room, three processes", () => {
  let cluster;
  const sockets = [];
  const ways = [];
  before(async () => {
    cluster = await startCluster(3);
  });
  after(async () => {
    sockets.forEach((socket) => socket.disconnect());
    closeAll();
    ways.forEach((way) => way.close());
    await cluster?.stop();
  });

  /** A socket whose connection can be cut and led elsewhere. */
  async function socketAt(node, auth = {}) {
    const way = await Way.to(node.url);
    ways.push(way);
    const socket = io(way.url, { forceNew: true, reconnectionDelay: 50, reconnectionDelayMax: 100, auth });
    sockets.push(socket);
    return { way, socket };
  }

  /** What a room's listeners get, in order. */
  function heard(room, event = "m") {
    const list = [];
    room.on(event, (...args) => list.push(args));
    return list;
  }

  const inIt = (room) => until(() => room.state === "joined", SOON_MS, () => `to be in ${room.name}: ${room.state}`);

  test("numbers work as the name of a room and of an event", async () => {
    const socket = await connect(cluster.nodes[0].url);
    await publish(socket, 4711, 1, ["past"]);
    const room = new Room(socket, 4711, { last: 5 });
    const texts = received(room, 1);
    await room.publish(1, "live");
    await until(() => texts.length === 2, SOON_MS, () => "both messages");
    assert.deepEqual(texts, ["past", "live"]);
  });

  test("the past comes first, then what is said, without a word about positions", async () => {
    const [{ socket }, speaker] = [await socketAt(cluster.nodes[0]), await connect(cluster.nodes[1].url)];
    const name = freshRoom();
    for (const n of range(0, 5)) await publish(speaker, name, "m", [n, "past"]);
    const room = new Room(socket, name, { last: 3 });
    const list = heard(room);
    await inIt(room);
    await publish(speaker, name, "m", [5, Buffer.from("live")]);
    await until(() => list.length >= 4, SOON_MS, () => `four messages, got ${list.length}`);
    await publish(speaker, name, "m", [6], { volatile: true });
    await until(() => list.length === 5, SOON_MS, () => `five messages, got ${list.length}`);
    assert.deepEqual(list, [[2, "past"], [3, "past"], [4, "past"], [5, Buffer.from("live")], [6]]);
  });

  for (const [how, auth] of [["anew", {}], ["to its session", { recovery: true }]]) {
    test(`each message is heard once and in order while the connection is cut again and again, and comes back ${how}`, async () => {
      const { socket, way } = await socketAt(cluster.nodes[0], auth);
      const speaker = await connect(cluster.nodes[1].url);
      const name = freshRoom();
      const room = new Room(socket, name);
      const list = heard(room);
      await inIt(room);
      for (const n of range(0, 120)) {
        await publish(speaker, name, "m", [n]);
        if (n % 30 === 15) {
          await upgraded(socket);
          way.turn(cluster.nodes[(n / 15) % 3 | 0].url);
          way.cut();
        }
      }
      await until(() => list.length >= 120, SOON_MS, () => `120 messages, got ${list.length}`);
      assert.deepEqual(list, range(0, 120).map((n) => [n]));
      assert.equal(room.gaps, 0);
    });
  }

  test("what is published while a node is killed is heard once, in its order, by oneself too", async () => {
    const { socket, way } = await socketAt(cluster.nodes[2]);
    const name = freshRoom();
    const [speaking, listening] = [new Room(socket, name), new Room(await connect(cluster.nodes[0].url), name)];
    const lists = [speaking, listening].map((room) => heard(room));
    await Promise.all([speaking, listening].map(inIt));
    await upgraded(socket);
    const published = range(0, 200).map((n) => speaking.publish("m", n));
    await published[40];
    way.turn(cluster.nodes[1].url);
    await cluster.nodes[2].stop("SIGKILL");
    const positions = await Promise.all(published);
    assert.ok(positions.every(({ offset }, at) => at === 0 || offset > positions[at - 1].offset));
    await until(() => lists.every((list) => list.length >= 200), SOON_MS, () => lists.map((list) => list.length));
    for (const list of lists) assert.deepEqual(list.flat(), range(0, 200));
    await cluster.nodes[2].start();
    const seesAll = async (node) => (await node.cluster()).members.filter(({ state }) => state === "alive").length === 3;
    for (const node of cluster.nodes) await until(() => seesAll(node), SOON_MS, () => `${node.name} to see all nodes`);
  });

  test("members are those who show themselves, and whoever is refused is told why", async () => {
    const [one, other] = [await socketAt(cluster.nodes[0]), await socketAt(cluster.nodes[1])];
    const name = freshRoom();
    const room = new Room(one.socket, name, { presence: true });
    await inIt(room);
    const guest = new Room(other.socket, name, { presence: true });
    await until(() => room.members.size === 2, SOON_MS, () => "the other to come");
    assert.ok(room.members.has(other.socket.id) && room.members.has(one.socket.id));
    guest.leave();
    await until(() => room.members.size === 1, SOON_MS, () => "the other to leave");
    await assert.rejects(guest.publish("m"), { code: "not_member" });
    const wrong = new Room(one.socket, "");
    await assert.rejects(wrong.publish("m"), { name: "RoomError", code: "bad_request" });
    assert.equal(wrong.state, "refused");
  });

  for (const [how, auth] of [["a plain socket", {}], ["one that can come back", { recovery: true }]]) {
    test(`nobody can say something in a room's name from outside, to ${how}`, async () => {
      const [{ socket }, speaker] = [await socketAt(cluster.nodes[0], auth), await connect(cluster.nodes[1].url)];
      const [name, other] = [freshRoom(), freshRoom()];
      const room = new Room(socket, name);
      const list = heard(room);
      await inIt(room);
      await join(socket, other);
      const { epoch, offset } = await publish(speaker, name, "m", ["first"]);
      const later = { room: name, epoch, offset: offset + 1_000 };
      const raw = received(socket, "m");
      for (const [n, forged] of [[later], [later, "token"], [{ room: name }]].entries()) {
        await publish(speaker, other, "m", [`other ${n}`, ...forged]);
        const toAll = () => done(speaker, "room:publish", { event: "m", args: [`all ${n}`, ...forged] });
        await until(async () => (await toAll(), [`other ${n}`, `all ${n}`].every((text) => raw.includes(text))), SOON_MS, () => raw);
      }
      await refused(speaker, "room:publish", { room: other, event: "room:position", args: [later] }, "bad_request");
      await publish(speaker, name, "m", ["second", later]);
      await until(() => list.length === 2, SOON_MS, () => `two messages, got ${JSON.stringify(list)}`);
      assert.deepEqual(list, [["first"], ["second", later]]);
    });
  }

  test("whoever leaves while joining, or while the connection is lost, is no member", async () => {
    const { socket, way } = await socketAt(cluster.nodes[0], { recovery: true });
    const names = [freshRoom(), freshRoom()];
    const members = async (name) => (await (await cluster.nodes[1].ask(`/api/sockets?room=${name}`)).json()).count;
    await until(() => socket.connected, SOON_MS, () => "the connection");
    new Room(socket, names[0]).leave();
    const room = new Room(socket, names[1]);
    await inIt(room);
    // It joined the second behind whatever became of the first.
    assert.deepEqual([await members(names[0]), await members(names[1])], [0, 1]);
    await upgraded(socket);
    way.cut();
    await until(() => room.state === "joining", SOON_MS, () => "the loss");
    room.leave();
    await until(() => socket.connected, SOON_MS, () => "the connection to come back");
    assert.equal(socket.recovered, true);
    await ask(socket, "room:leave", { room: names[0] });
    assert.equal(await members(names[1]), 0);
  });

  test("a position that nobody gave out is a gap, and said to be one", async () => {
    const { socket } = await socketAt(cluster.nodes[0]);
    const room = new Room(socket, freshRoom(), { since: { epoch: "never", offset: 7 } });
    await inIt(room);
    assert.equal(room.gaps, 1);
  });
});
