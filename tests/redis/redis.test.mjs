// The bridge: programs and old servers that speak over Redis reach clients of the cluster and hear them, each message once; and
// what becomes of Redis is nobody else's concern.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join as path } from "node:path";
import { after, afterEach, before, describe, test } from "node:test";
import { closeAll, connect, freshRoom, gets, join, publish, range, received } from "../support/client.mjs";
import { startCluster, starling } from "../support/cluster.mjs";
import { freeze } from "../support/freeze.mjs";
import { Redis } from "../support/redis.mjs";
import { pause, until } from "../support/wait.mjs";

const PATIENCE_MS = 20_000;
const PASSWORD = "not-the-default";
/** What a cluster needs, as docs/how-to/redis-bridge.md has it. */
const USER = `starling on >${PASSWORD} resetchannels &socket.io#* &socket.io-request#* &socket.io-response#* &socket.io-starling# &talk
  resetkeys ~socket.io-starling#* +@pubsub +@connection +set +eval`;
const WEBSOCKET = { transports: ["websocket"] };

const namespace = (name) => `
[[namespace]]
name = "${name}"
allow_join = "anonymous"
allow_publish = "anonymous"
allow_history = "anonymous"
allow_broadcast = "anonymous"
`;

const settings = ({ tls, ca }, passwordFile) => `
[auth]
anonymous = true

[drain]
window = "200ms"

[bridge.redis]
url = "rediss://starling@127.0.0.1:${tls}"
ca_file = "${ca}"
password_file = "${passwordFile}"
mode = "both"
commands = ["join", "leave"]

[[bridge.redis.channels]]
name = "talk"
${["/", "/chat"].map(namespace).join("")}`;

/** Publishes from all sockets until `stop()`, and waits until each has heard what the others said, once. */
function traffic(sockets, room) {
  let [goes, slowest] = [true, 0];
  const burst = Promise.all(sockets.map(async (socket, at) => {
    let n = 0;
    for (; goes; n += 1) {
      const start = performance.now();
      await publish(socket, room, "news", [`${at} ${n}`]);
      slowest = Math.max(slowest, performance.now() - start);
      // A client may say a hundred messages a second.
      await pause(12);
    }
    return n;
  }));
  return async function stop() {
    goes = false;
    const counts = await burst;
    const all = counts.reduce((sum, count) => sum + count, 0);
    for (const [at, { heard }] of sockets.entries()) {
      await gets(heard, all - counts[at]);
      assert.equal(new Set(heard).size, heard.length);
    }
    return slowest;
  };
}

describe("a cluster of three with a bridge to Redis", () => {
  let redis, cluster, folder, file;
  before(async () => {
    folder = mkdtempSync(path(tmpdir(), "starling-redis-"));
    redis = await Redis.start(folder, PASSWORD, USER.split(/\s+/));
    const password = path(folder, "password");
    file = path(folder, "starling.toml");
    writeFileSync(password, `${PASSWORD}\n`, { mode: 0o600 });
    writeFileSync(file, settings(redis, password));
    cluster = await startCluster(3, ["--shards", "2", "--config", file]);
    await led();
  });
  afterEach(closeAll);
  after(async () => {
    await cluster?.stop();
    await redis?.stop();
    rmSync(folder, { recursive: true, force: true });
  });

  const sum = async (name, labels) => {
    const figures = cluster.nodes.filter((node) => !node.end).map((node) => node.metric(name, labels));
    return (await Promise.all(figures)).reduce((all, figure) => all + figure, 0);
  };
  /** Waits until the bridge is connected everywhere and one node takes what comes. */
  async function led() {
    const alive = () => cluster.nodes.filter((node) => !node.end).length;
    const up = async () => (await sum("starling_bridge_up")) === alive() && (await sum("starling_bridge_leads")) === 1;
    await until(up, PATIENCE_MS, () => `one lead\n${cluster.nodes.map((node) => node.log.slice(-5).join("\n")).join("\n")}`);
  }

  /** What `starling doctor` finds about Redis. */
  function diagnosis() {
    const anywhere = ["--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0", "--data-dir", path(folder, "doctor")];
    const { stdout } = spawnSync(starling(), ["doctor", "--json", "--config", file, ...anywhere], { encoding: "utf8" });
    return JSON.parse(stdout).findings.find(({ about }) => about === "redis");
  }

  /** A member of the room on each node, with the list of what it hears as `event`. */
  async function members(room, event = "news", nsp = "/") {
    return Promise.all(cluster.nodes.map(async (node) => {
      const socket = await connect(node.url, WEBSOCKET, nsp);
      await join(socket, room);
      return Object.assign(socket, { heard: received(socket, event) });
    }));
  }

  test("a plain message reaches the room it names, on every node, once", async () => {
    const room = freshRoom();
    const sockets = await members(room);
    const client = await redis.client();
    for (const n of range(0, 50)) await client.publish("talk", JSON.stringify({ channel: room, event: "news", data: { n } }));
    for (const { heard } of sockets) {
      await gets(heard, 50);
      assert.deepEqual(heard, range(0, 50).map((n) => ({ n })));
    }
  });

  test("what an emitter says arrives as from a server: rooms, exceptions, namespaces, binary, everybody", async () => {
    const [red, blue] = [freshRoom(), freshRoom()];
    const [reds, blues, chat] = [await members(red), await members(blue), await members(red, "news", "/chat")];
    await join(reds[0], blue);
    const emitter = await redis.emitter();
    // A namespace broadcast reaches a socket only shortly after it connects.
    const probes = chat.map((socket) => received(socket, "probe"));
    await until(() => {
      emitter.of("/chat").emit("probe", 0);
      return probes.every((list) => list.length > 0);
    }, PATIENCE_MS, () => "a broadcast to reach every socket of /chat");
    emitter.to(red).emit("news", "red");
    emitter.to([red, blue]).emit("news", "both");
    emitter.to(red).except(blue).emit("news", Buffer.from([1, 2, 3]));
    emitter.to(blues[1].id).emit("news", "you");
    emitter.of("/chat").to(red).emit("news", "chat");
    emitter.of("/chat").emit("news", "all of chat");
    await gets(reds[0].heard, 2);
    await gets(reds[1].heard, 3);
    await gets(blues[0].heard, 1);
    await gets(blues[1].heard, 2);
    assert.deepEqual(reds[1].heard, ["red", "both", Buffer.from([1, 2, 3])]);
    for (const { heard } of chat) {
      await gets(heard, 2);
      assert.deepEqual(heard.sort(), ["all of chat", "chat"]);
    }
  });

  test("an emitter may do what is allowed, in the order in which it says it, and nothing else", async () => {
    const [room, other] = [freshRoom(), freshRoom()];
    const sockets = await members(room);
    const emitter = await redis.emitter();
    const forbidden = await sum("starling_bridge_dropped_total", { reason: "forbidden" });
    emitter.to(other).emit("news", "too early");
    emitter.in(room).socketsJoin(other);
    emitter.to(other).emit("news", "in time");
    emitter.in(other).socketsLeave(other);
    emitter.to(other).emit("news", "too late");
    emitter.in(room).disconnectSockets(true);
    emitter.to(room).emit("news", "still there");
    for (const { heard } of sockets) {
      await gets(heard, 2);
      assert.deepEqual(heard, ["in time", "still there"]);
    }
    assert.equal(await sum("starling_bridge_dropped_total", { reason: "forbidden" }), forbidden + 1);
  });

  test("what cannot be read is counted and passed", async () => {
    const room = freshRoom();
    const [{ heard }] = await members(room);
    const [client, emitter] = [await redis.client(), await redis.emitter()];
    const before = await sum("starling_bridge_dropped_total");
    const garbage = ["", "{", "\x93\xa1", "null", JSON.stringify({ channel: room, event: "connect", data: 1 })];
    for (const text of garbage) await client.publish("talk", text);
    for (const text of garbage.slice(0, 4)) await client.publish("socket.io#/#", text);
    await client.publish("socket.io-request#/#", "{}");
    await client.publish("talk", JSON.stringify({ channel: room, event: "news", data: "x".repeat(2_000_000) }));
    emitter.to(room).emit("room:joined", { forged: true });
    emitter.of("/nowhere").emit("news", 0);
    emitter.to(room).emit("news", "last");
    await gets(heard, 1);
    assert.equal((await sum("starling_bridge_dropped_total")) - before, garbage.length + 4 + 1 + 1 + 2);
  });

  test("with old servers it is one system: every message once at every client, whoever says it", async () => {
    const room = freshRoom();
    const servers = [await redis.server(), await redis.server()];
    const here = await members(room);
    const there = await Promise.all(servers.map(async ({ url }) => {
      const socket = await connect(url, { ...WEBSOCKET, auth: { rooms: [room] } });
      return Object.assign(socket, { heard: received(socket, "news") });
    }));
    await Promise.all([
      ...here.map(async (socket, at) => {
        for (const n of range(0, 20)) await publish(socket, room, "news", [`here ${at} ${n}`]);
      }),
      ...there.map((socket, at) => range(0, 20).forEach((n) => socket.emit("say", room, "news", `there ${at} ${n}`))),
    ]);
    for (const { heard } of [...here, ...there]) {
      await gets(heard, 80);
      assert.equal(new Set(heard).size, 80);
      for (const from of ["here 0", "here 1", "here 2", "there 0", "there 1"]) {
        const order = heard.filter((text) => text.startsWith(from));
        assert.deepEqual(order, order.toSorted((a, b) => a.split(" ")[2] - b.split(" ")[2]), "in the order of its speaker");
      }
    }
    // A repeat of an id, wherever it comes from, is the same message there, too.
    await Promise.all(here.map((socket) => publish(socket, room, "news", ["once"], { id: "order-7" })));
    for (const { heard } of there) await gets(heard, 81);

    const known = await servers[0].in(room).fetchSockets();
    assert.deepEqual(known.map((socket) => socket.id).sort(), [...here, ...there].map((socket) => socket.id).sort());
    assert.ok((await servers[0].of("/").adapter.allRooms()).has(room));
    servers[1].on("ping", (answer) => answer("pong"));
    const answers = await new Promise((done, no) => {
      servers[0].serverSideEmit("ping", (error, all) => (error ? no(error) : done(all)));
    });
    assert.deepEqual(answers.toSorted(), ["pong", null].toSorted());
    for (const [at, socket] of [...here, ...there].entries()) socket.on("question", (by, answer) => answer(by * at));
    const said = await servers[0].in(room).timeout(PATIENCE_MS).emitWithAck("question", 2);
    assert.deepEqual(said.toSorted(), [0, 2, 4, 6, 8]);
  });

  test("a question that names many rooms is answered for the clients of the cluster too, and keeps no server waiting", async () => {
    const room = freshRoom();
    const server = await redis.server({ requestsTimeout: 60_000 });
    const here = await members(room);
    const outside = await connect(server.url, { ...WEBSOCKET, auth: { rooms: [room] } });
    for (const socket of [...here, outside]) socket.on("question", (answer) => answer("there"));
    const many = server.in([room, ...range(0, 64).map(freshRoom)]);
    const start = performance.now();
    const [sockets, answers] = await Promise.all([many.fetchSockets(), many.timeout(PATIENCE_MS).emitWithAck("question")]);
    assert.ok(performance.now() - start < 10_000, `took ${performance.now() - start} ms`);
    assert.deepEqual([sockets.length, answers.length], [4, 4]);
  });

  test("a server sends clients of the cluster away, where that is allowed", async () => {
    const config = path(folder, "apart.toml");
    writeFileSync(config, `
[auth]
anonymous = true
[bridge.redis]
url = "redis://127.0.0.1:${redis.port}"
password_file = "${path(folder, "password")}"
prefix = "apart"
commands = ["disconnect"]
${namespace("/")}`);
    const apart = await startCluster(1, ["--config", config]);
    try {
      const [node] = apart.nodes;
      await until(async () => (await node.metric("starling_bridge_leads")) === 1, PATIENCE_MS, () => "the bridge");
      const [server, room] = [await redis.server({ key: "apart" }), freshRoom()];
      const [goes, stays] = [await connect(node.url, WEBSOCKET), await connect(node.url, WEBSOCKET)];
      await join(goes, room);
      const [heard, away] = [received(goes, "news"), once(goes, "disconnect", { signal: AbortSignal.timeout(PATIENCE_MS) })];
      server.to(room).emit("news", "goodbye");
      server.in(room).disconnectSockets();
      assert.equal((await away)[0], "io server disconnect");
      assert.deepEqual([heard, stays.connected], [["goodbye"], true]);
    } finally {
      await apart.stop();
    }
  });

  test("what clients publish is told as plain messages, too, where it has one argument", async () => {
    const [room, subscriber, told] = [freshRoom(), await redis.client(), []];
    await subscriber.subscribe("talk", (text) => told.push(JSON.parse(text)));
    const [speaker] = await members(room);
    for (const args of [[{ n: 1 }], [2, 2], [], ["last"]]) await publish(speaker, room, "news", args);
    await until(() => told.length >= 2, PATIENCE_MS, () => `two messages, got ${JSON.stringify(told)}`);
    const message = (data) => ({ channel: room, event: "news", data });
    assert.deepEqual(told.map(({ uid, ...message }) => message), [message({ n: 1 }), message("last")]);
  });

  test("what clients publish while Redis lets nobody in is told there when it does", async () => {
    const room = freshRoom();
    const sockets = await members(room);
    const server = await redis.server();
    const outside = await connect(server.url, { ...WEBSOCKET, auth: { rooms: [room] } });
    const heard = received(outside, "news");
    const admin = await redis.client();
    await admin.sendCommand(["ACL", "SETUSER", "starling", "off"]);
    await admin.sendCommand(["CLIENT", "KILL", "USER", "starling"]);
    await until(async () => (await sum("starling_bridge_up")) === 0, PATIENCE_MS, () => "the bridge to notice");
    for (const n of range(0, 20)) await publish(sockets[0], room, "news", [n]);
    assert.deepEqual(heard, []);
    assert.match(diagnosis().found, /WRONGPASS/);
    await admin.sendCommand(["ACL", "SETUSER", "starling", "on"]);
    await gets(heard, 20);
    assert.deepEqual(heard, range(0, 20));
    assert.equal(diagnosis().state, "ok");
    await led();
  });

  test("when the node that takes messages stops, another takes all that it did not", async () => {
    const room = freshRoom();
    const leads = await Promise.all(cluster.nodes.map((node) => node.metric("starling_bridge_leads")));
    const lead = cluster.nodes[leads.indexOf(1)];
    const sockets = (await members(room)).filter((_, at) => cluster.nodes[at] !== lead);
    const emitter = await redis.emitter();
    let goes = true;
    const stopped = lead.stop().then(() => (goes = false));
    let count = 0;
    for (; goes; count += 1) {
      emitter.to(room).emit("news", count);
      await pause(2);
    }
    await stopped;
    for (const { heard } of sockets) {
      await gets(heard, count);
      assert.deepEqual(heard, range(0, count));
    }
    await lead.start();
    await led();
  });

  test("Redis stands still, and then forgets all it has, in the middle of traffic: clients of the cluster notice nothing", async () => {
    const [room, server, admin] = [freshRoom(), await redis.server(), await redis.client()];
    const sockets = await members(room);
    const outside = await connect(server.url, { ...WEBSOCKET, auth: { rooms: [room] } });
    const heard = received(outside, "news");
    const stop = traffic(sockets, room);
    freeze(redis.child.pid);
    try {
      await until(async () => (await sum("starling_bridge_up")) === 0, PATIENCE_MS, () => "the bridge to notice");
    } finally {
      redis.child.kill("SIGCONT");
    }
    await led();
    for (let times = 0; times < 20; times += 1) await admin.flushAll().then(() => pause(10));
    const slowest = await stop();
    // A publish that waited for Redis would take the 5 s after which the bridge gives up.
    assert.ok(slowest < 3_500, `a publish took ${slowest} ms`);
    await publish(sockets[0], room, "news", ["last"]);
    await until(() => heard.includes("last"), PATIENCE_MS, () => "an old server to hear clients");
    assert.equal(new Set(heard).size, heard.length);
  });

  test("Redis is killed and comes back: clients of the cluster notice nothing, and the bridge is there again", async () => {
    const room = freshRoom();
    const server = await redis.server();
    const sockets = await members(room);
    const outside = await connect(server.url, { ...WEBSOCKET, auth: { rooms: [room] } });
    const heard = received(outside, "news");
    const stop = traffic(sockets, room);
    await redis.kill();
    await until(async () => (await sum("starling_bridge_up")) === 0, PATIENCE_MS, () => "the bridge to notice");
    const ready = await fetch(`${cluster.nodes[0].admin}/readyz`);
    assert.equal(ready.status, 200);
    const check = (await ready.json()).checks.find(({ name }) => name === "bridge");
    assert.equal(check.ok, false);
    assert.ok(check.why.length > 0);
    await redis.start();
    await led();
    await stop();

    await until(() => server.isBack(), PATIENCE_MS, () => "the old server to come back");
    const counts = sockets.map((socket) => socket.heard.length);
    (await redis.emitter()).to(room).emit("news", "from outside");
    for (const [at, socket] of sockets.entries()) await gets(socket.heard, counts[at] + 1);
    await publish(sockets[0], room, "news", ["from inside"]);
    await until(() => heard.includes("from inside"), PATIENCE_MS, () => "an old server to hear clients again");
    assert.equal(new Set(heard).size, heard.length);
  });
});
