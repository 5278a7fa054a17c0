// The bridge delivers what the Redis adapter delivers: odd and long lists of rooms, many open requests, a full or demoted Redis.

import assert from "node:assert/strict";
import { connect as dial, createServer } from "node:net";
import { after, afterEach, before, describe, test } from "node:test";
import { closeAll, connect, freshRoom, gets, join, publish, range, received } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";
import { listen } from "../support/ports.mjs";
import { Redis } from "../support/redis.mjs";
import { folder, saved } from "../support/scratch.mjs";
import { until } from "../support/wait.mjs";

const WAIT_MS = 15_000;
const PASSWORD = "not-the-default";
const WEBSOCKET = { transports: ["websocket"] };

describe("two nodes beside a Socket.IO server with the Redis adapter", () => {
  let redis, standby, cluster, server, emitter, proxy, primary;

  before(async () => {
    [redis, standby] = [await Redis.start(folder, PASSWORD, ["unused"]), await Redis.start(folder, PASSWORD, ["unused"])];
    primary = redis;
    // The address that follows the primary, as a managed Redis has it.
    proxy = createServer((near) => {
      const far = dial(primary.port, "127.0.0.1");
      near.on("error", () => far.destroy()).pipe(far).on("error", () => near.destroy()).pipe(near);
    });
    const file = saved(`
auth.anonymous = true
socketio.max_payload = "256KiB"
limits = {per_ip_rate = 0, messages_per_second = 0}
[bridge.redis]
url = "${await listen(proxy, "redis")}"
password_file = "${saved(PASSWORD)}"
mode = "both"
commands = ["join", "leave"]
[[namespace]]
name = "/"
allow_join = "anonymous"
allow_publish = "anonymous"
`);
    cluster = await startCluster(2, ["--shards", "2", "--config", file]);
    [server, emitter] = [await redis.server(), await redis.emitter()];
    await subscribed(redis, 2);
  });
  afterEach(closeAll);
  after(async () => {
    await cluster?.stop();
    proxy?.close();
    await Promise.all([redis?.stop(), standby?.stop()]);
  });

  /** Waits until one node leads and the request channel has `count` subscribers. */
  async function subscribed(at, count) {
    const client = await at.client();
    const ready = async () => {
      const leads = await Promise.all(cluster.nodes.map((node) => node.metric("starling_bridge_leads")));
      const [, subscribers] = await client.sendCommand(["PUBSUB", "NUMSUB", "socket.io-request#/#"]);
      return leads[0] + leads[1] === 1 && subscribers === count;
    };
    await until(ready, WAIT_MS, () => "a leader");
  }
  const logs = (pattern) =>
    until(() => cluster.nodes.some(({ log }) => log.some((line) => pattern.test(line))), WAIT_MS, () => `${pattern} in a log`);
  const total = async (...metric) => (await Promise.all(cluster.nodes.map((node) => node.metric(...metric)))).reduce((a, b) => a + b);

  /** A member of these rooms on each node and, last, on the Socket.IO server. `heard` has the first arguments of "news". */
  async function members(...rooms) {
    const sockets = await Promise.all(cluster.nodes.map((node) => connect(node.url, WEBSOCKET)));
    for (const socket of sockets) for (const room of rooms) await join(socket, room);
    sockets.push(await connect(server.url, { ...WEBSOCKET, auth: { rooms } }));
    return sockets.map((socket) => Object.assign(socket, { heard: received(socket, "news") }));
  }

  test("a value that is no room matches no socket, and never the whole namespace", async () => {
    const room = freshRoom();
    const sockets = await members(room);
    for (const [at, odd] of [undefined, null, "", {}, "x".repeat(5_000)].entries()) {
      emitter.to([odd]).emit("news", "for no socket");
      emitter.in([odd]).socketsLeave(room);
      emitter.to([odd, room]).except([odd]).emit("news", at);
    }
    for (const { heard } of sockets) {
      await gets(heard, 5);
      assert.deepEqual(heard, range(0, 5));
    }
  });

  test("numeric rooms and event names, and an application's own auth events", async () => {
    const sockets = (await members("4711")).slice(0, 2);
    const names = sockets.map(() => []);
    sockets.forEach((socket, at) => socket.onAny((name) => names[at].push(name)));
    for (const name of [7, "7", "auth:logout", "auth:expired", "last"]) emitter.to(4711).emit(name);
    for (const list of names) {
      await gets(list, 4);
      assert.deepEqual(list, [7, "7", "auth:logout", "last"]);
    }
    await logs(/WARN.*dropping an event from Redis.*auth:expired/);
  });

  test("a member of several of hundreds of rooms is reached once, in both directions", async () => {
    const rooms = range(0, 300).map(freshRoom);
    const sockets = [...await members(rooms[1], rooms[200], rooms[299]), ...await members(rooms[298])];
    emitter.to([...rooms, sockets[0].id]).emit("news", "emitter");
    const reply = await cluster.nodes[0].ask("/api/publish", JSON.stringify({ rooms, event: "news", args: ["api"] }));
    assert.equal(reply.status, 200, await reply.text());
    for (const { heard } of sockets) await gets(heard, 2);
    sockets.forEach((socket, at) => socket.on("question", (ack) => ack(at)));
    assert.deepEqual((await server.in(rooms).timeout(WAIT_MS).emitWithAck("question")).toSorted(), range(0, 6));
    assert.equal((await server.in(rooms).fetchSockets()).length, 6);
  });

  test("a command for more rooms than one broadcast may have is split", async () => {
    const rooms = range(0, 2_100).map(freshRoom);
    const sockets = [...await members(rooms[0]), ...await members(rooms[2_099])];
    const joined = freshRoom();
    emitter.in(rooms).socketsJoin(joined);
    emitter.to(joined).emit("news", 1);
    for (const { heard } of sockets) await gets(heard, 1);
  });

  test("a message to thousands of rooms reaches each, and its size in the store does not grow with their square", async () => {
    const rooms = range(0, 16_000).map((n) => `many-${n}`);
    const sockets = (await Promise.all([0, 7_777, 15_999].map((n) => members(rooms[n])))).flat();
    const [dropped, stored] = [await total("starling_bridge_dropped_total"), await total("starling_history_bytes")];
    emitter.to(rooms).emit("news", 1);
    await until(() => sockets.every(({ heard }) => heard.length > 0), 60_000, () => "the message in the last room");
    for (const { heard } of sockets) await gets(heard, 1);
    assert.equal(await total("starling_bridge_dropped_total"), dropped);
    // Parts of 2,048 rooms would take 250 MiB on the two nodes.
    assert.ok((await total("starling_history_bytes")) - stored < 48 * 2 ** 20);
  });

  test("a message to 100,000 rooms reaches their members, and is counted and logged instead of stored", async () => {
    const rooms = range(0, 100_000).map(String);
    const sockets = (await Promise.all(range(0, 10).map((n) => members(rooms[n * 11_111])))).flat();
    const figures = () => Promise.all(["heap_allocated_bytes", "dropped_total", "bridge_unstored_total"].map((name) => total(`starling_${name}`)));
    const [heap, dropped, unstored] = await figures();
    emitter.to(rooms).emit("news", 1);
    await until(() => sockets.every(({ heard }) => heard.length > 0), 120_000, () => "the message in every room");
    for (const { heard } of sockets) await gets(heard, 1);
    const [heapAfter, ...counts] = await figures();
    assert.deepEqual(counts, [dropped, unstored + 1]);
    // Stored, it would take about 85 MiB on each of the two nodes.
    assert.ok(heapAfter - heap < 50 * 2 ** 20, `the heaps grew by ${heapAfter - heap} bytes`);
    await logs(/WARN.*more than 30000 rooms.*rooms=100000/);
  });

  test("hundreds of open requests are all answered, while others wait for a silent client", async () => {
    const room = freshRoom();
    const [silent, busy] = await members(room);
    const acks = [];
    busy.on("question", (n, ack) => acks.push(() => ack(n)) === 400 && acks.forEach((send) => send()));
    range(0, 50).forEach(() => server.to(silent.id).timeout(3_000).emit("question", () => {}));
    const replies = range(0, 400).map((n) => server.to(busy.id).timeout(WAIT_MS).emitWithAck("question", n));
    assert.deepEqual((await Promise.all(replies)).flat(), range(0, 400));
    const lists = await Promise.all(range(0, 100).map(() => server.in(room).fetchSockets()));
    assert.deepEqual(new Set(lists.map(({ length }) => length)), new Set([3]));
  });

  test("a late ack counts, and a timeout comes with the acks so far", async () => {
    const room = freshRoom();
    const [late] = await members(room);
    late.on("question", (ack) => setTimeout(ack, 4_200, "late"));
    const [error, replies] = await new Promise((done) => server.in(room).timeout(5_000).emit("question", (...all) => done(all)));
    assert.deepEqual([error.message, replies], ["operation has timed out", ["late"]]);
  });

  test("a message of max_payload passes, and a larger one is logged with the setting", async () => {
    const room = freshRoom();
    const [{ heard }] = await members(room);
    emitter.to(room).emit("news", "x".repeat(300_000));
    emitter.to(room).emit("news", "x".repeat(262_100));
    await gets(heard, 1);
    assert.equal(heard[0].length, 262_100);
    await logs(/WARN.*socketio\.max_payload/);
  });

  test("a message with an id is published while Redis is at maxmemory", async () => {
    const [room, admin] = [freshRoom(), await redis.client()];
    const [sender, , outside] = await members(room);
    await admin.configSet("maxmemory", "1");
    await publish(sender, room, "news", [1], { id: "full" });
    await gets(outside.heard, 1);
    await admin.configSet("maxmemory", "0");
    await logs(/WARN.*maxmemory/);
  });

  test("after a failover the nodes leave the old primary, even if they only publish", async () => {
    const room = freshRoom();
    const [sender, other] = await members(room);
    const [old, subscriber, published] = [await redis.client(), await standby.client(), []];
    await subscriber.pSubscribe("socket.io#/#*", (message) => published.push(message));
    primary = standby;
    await old.sendCommand(["REPLICAOF", "127.0.0.1", `${standby.port}`]);
    const moved = ({ log }) => /READONLY[^]*connected to Redis/.test(log.join("\n"));
    await until(() => cluster.nodes.every(moved), WAIT_MS, () => "both nodes to reconnect");
    await subscribed(standby, 1);
    await publish(sender, room, "news", ["out"]);
    await gets(published, 1);
    (await standby.emitter()).to(room).emit("news", "in");
    await gets(other.heard, 2);
  });
});
