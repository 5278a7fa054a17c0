// A crowd that joins or leaves a room with presence at once: few writes, and every member ends with the right list.

import assert from "node:assert/strict";
import { test } from "node:test";
import { PARSERS, TRANSPORTS, connect, freshRoom, publish, range } from "../support/client.mjs";
import { clusterFor } from "../support/configured.mjs";
import { freeze } from "../support/freeze.mjs";
import { until } from "../support/wait.mjs";

const CROWD = 200;
const WAIT_MS = 60_000;
const SETTINGS = {
  STARLING_LIMITS__PER_IP: "0",
  STARLING_LIMITS__PER_IP_RATE: "0",
  STARLING_CLUSTER__PRESENCE_GHOST: "2s",
};
const WEBSOCKET = TRANSPORTS["WebSocket only"];
const KINDS = [WEBSOCKET, { ...WEBSOCKET, ...PARSERS.msgpack }, { ...WEBSOCKET, auth: { recovery: true } }];

/** A client that keeps the member list as the reference describes, and records every notice that does not fit it. */
async function member(node, options) {
  const socket = await connect(node.url, options);
  const self = { socket, node, id: socket.id, list: undefined, faults: [], events: [] };
  socket.on("room:joined", ({ member: { id } }) => {
    if (self.list?.has(id) !== false) self.faults.push(`unexpected join of ${id}`);
    self.list?.add(id);
    self.events.push(`+${id}`);
  });
  socket.on("room:left", ({ member: { id } }) => {
    if (!self.list?.delete(id)) self.faults.push(`unexpected leave of ${id}`);
    self.events.push(`-${id}`);
  });
  socket.on("m", (text) => self.events.push(text));
  self.join = (room) =>
    socket.emit("room:join", { room, presence: true }, (reply) => {
      if (reply.ok) self.list = new Set(reply.members.map(({ id }) => id));
      else self.faults.push(reply.code);
    });
  return self;
}

async function start(t, size, optionsOf) {
  const cluster = await clusterFor(t, size, SETTINGS, ["--shards", size === 1 ? "1" : "2"]);
  const crowd = [];
  for (const from of range(0, CROWD / 20)) {
    const connects = range(from * 20, from * 20 + 20).map((n) => member(cluster.nodes[n % size], optionsOf(n)));
    crowd.push(...(await Promise.all(connects)));
  }
  return { nodes: cluster.nodes, crowd, room: freshRoom() };
}

/** Waits until each of `members` lists exactly `members`. */
async function agree(members) {
  const isRight = ({ list }) => list?.size === members.length && members.every(({ id }) => list.has(id));
  const faults = () => members.flatMap((one) => one.faults);
  await until(() => faults().length > 0 || members.every(isRight), WAIT_MS, () => `lists of ${members.length}`);
  assert.deepEqual(faults(), []);
}

/** Runs `send` while the node is paused, so that the requests arrive at once. Counts the writes until all agree. */
async function writesOf(node, send, members) {
  const before = await node.metric("starling_fanout_writes_total");
  freeze(node.pid);
  send();
  await new Promise(setImmediate);
  process.kill(node.pid, "SIGCONT");
  await agree(members);
  return (await node.metric("starling_fanout_writes_total")) - before;
}

test("a publish does not overtake its socket's waiting join", async (t) => {
  const { nodes, crowd, room } = await start(t, 1, () => WEBSOCKET);
  const speaker = crowd.at(-1);
  const send = () => {
    for (const one of crowd) one.join(room);
    speaker.socket.emit("room:publish", { room, event: "m", args: ["hello"], echo: true });
  };
  await writesOf(nodes[0], send, crowd);
  await until(() => speaker.events.includes("hello"), WAIT_MS, () => "the publisher's own message");
});

for (const [name, options] of [["plain", KINDS[0]], ["recoverable", KINDS[2]]]) {
  test(`the notices of a crowd of ${name} clients share their writes`, async (t) => {
    const { nodes: [node], crowd, room } = await start(t, 1, () => options);
    const joins = await writesOf(node, () => crowd.forEach((one) => one.join(room)), crowd);
    const notices = (CROWD * (CROWD - 1)) / 2;
    assert.ok(joins < notices / 4, `${joins} writes for ${notices} notices`);
    const [leaving, closing, staying] = [crowd.slice(0, 50), crowd.slice(50, 100), crowd.slice(100)];
    const depart = () => {
      for (const { socket } of leaving) socket.emit("room:leave", { room });
      for (const { socket } of closing) socket.disconnect();
    };
    const leaves = await writesOf(node, depart, staying);
    assert.ok(leaves < (100 * staying.length) / 4, `${leaves} writes for 100 departures`);
  });
}

test("a mixed crowd on three nodes sees one order of notices and messages, and the loss of a node", async (t) => {
  const optionsOf = (n) => (n % 10 === 0 ? TRANSPORTS["polling only"] : KINDS[Math.floor(n / 3) % KINDS.length]);
  const { nodes, crowd, room } = await start(t, 3, optionsOf);
  const speaker = await connect(nodes[0].url, WEBSOCKET);
  // Each message is published when the first member has seen a join, so it must follow that notice everywhere.
  const published = [];
  crowd[0].join(room);
  await agree([crowd[0]]);
  crowd[0].socket.on("room:joined", ({ member: { id } }) => {
    if (crowd[0].list.size % 10 === 0) published.push(publish(speaker, room, "m", [`after +${id}`]));
  });
  crowd.slice(1).forEach((one) => one.join(room));
  await agree(crowd);
  await Promise.all(published);
  await publish(speaker, room, "m", ["end"]);
  await until(() => crowd.every(({ events }) => events.at(-1) === "end"), WAIT_MS, () => "the last message");
  const notices = ({ events }) => events.filter((event) => event.startsWith("+"));
  for (const one of crowd) {
    const own = notices(one);
    assert.deepEqual(own, notices(crowd[0]).slice(CROWD - 1 - own.length));
    for (const [at, event] of one.events.entries()) {
      if (event.startsWith("after ")) assert.ok(one.events.indexOf(event.slice(6)) < at, `${event} came too early`);
    }
  }
  await nodes[2].stop("SIGKILL");
  await agree(crowd.filter(({ node }) => node !== nodes[2]));
});

test("a join that is cancelled while it waits behind a crowd leaves no member", async (t) => {
  const { nodes: [node], crowd, room } = await start(t, 1, (n) => KINDS[n % KINDS.length]);
  const staying = crowd.filter((_, n) => n % 2 === 0);
  const send = () => {
    for (const one of crowd) {
      if (staying.includes(one)) one.join(room);
      else one.socket.emit("room:join", { room, presence: true }).emit("room:leave", { room });
    }
  };
  await writesOf(node, send, staying);
});
