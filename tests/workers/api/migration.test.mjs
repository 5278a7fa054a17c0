// Workers beside servers and emitters that use Redis.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Emitter as RedisEmitter } from "@socket.io/redis-emitter";
import { Emitter } from "../../../worker/js/dist/emitter.js";
import { saved } from "../../support/scratch.mjs";
import * as harness from "../../support/workers/harness.mjs";
import { startRedis } from "../../support/workers/redis.mjs";

const { connect, eventually, next, range, received } = harness;
// It lacks the channels of python-socketio, which must not stop the bridge.
const ACL = `starling on >secret resetchannels &socket.io#* &socket.io-request#* &socket.io-response#*
  &socket.io-starling# resetkeys ~socket.io-starling#* +@pubsub +@connection +set +eval`;
const redis = await startRedis("--user", ...ACL.split(/\s+/));

describe("migration", () => {
  const nodes = harness.sharedNodes(
    3,
    `[bridge.redis]
    url = "redis://starling@127.0.0.1:${redis.port}"
    password_file = "${saved("secret")}"
    mode = "both"
    commands = ["join", "leave", "disconnect"]`,
  );

  const application = (namespace, notices) => (io) => {
    io.of(namespace).on("connection", (socket) => socket.join(["lobby", "chat:a", 7]));
    io.of(namespace).on("notice", (value) => notices.push(value));
  };

  async function sideBySide(namespace) {
    const notices = { old: [], fresh: [] };
    const server = await redis.startServer(application(namespace, notices.old));
    const { io, warnings } = await harness.startWorker(nodes, application(namespace, notices.fresh));
    const [old, fresh] = [server.io.of(namespace), io.of(namespace)];
    const clients = [await connect(server, { namespace }), await connect(nodes[2], { namespace })];
    await eventually(async () => (await old.fetchSockets()).length === 2);
    return { old, fresh, clients, notices, warnings };
  }

  for (const namespace of ["/", "/orders"]) {
    test(`broadcasts, commands and server events cross both ways in ${namespace}`, async () => {
      const { old, fresh, clients, notices, warnings } = await sideBySide(namespace);
      const [job, expected] = [new Emitter({ url: nodes[1].admin }, namespace), []];
      for (const [name, sender] of Object.entries({ old, fresh, job })) {
        sender.in(7).socketsJoin(name);
        await eventually(async () => (await old.in(name).fetchSockets()).length === 2);
        const rooms = [[], name, "chat:a", 7, ["lobby", 7], clients.map(({ id }) => id)];
        for (const operator of [...rooms.map((room) => sender.to(room)), sender.volatile]) {
          expected.push([name, Buffer.from([expected.length])]);
          sender.except(7).emit("n", "excluded");
          operator.emit("n", expected.at(-1));
          await Promise.all(clients.map((client) => next(client, "n")));
        }
        sender.socketsLeave(name);
        sender.serverSideEmit("notice", name);
        await eventually(async () => (await old.in(name).fetchSockets()).length === 0);
      }
      await eventually(() => notices.old.length + notices.fresh.length === 4);
      assert.deepEqual(notices, { old: ["fresh", "job"], fresh: ["old", "job"] });
      for (const [index, client] of clients.entries()) client.on("question", (reply) => reply(index));
      assert.deepEqual((await old.timeout(20_000).emitWithAck("question")).sort(), [0, 1]);
      assert.deepEqual(await fresh.timeout(20_000).emitWithAck("question"), [1]);
      assert.match(warnings.at(-1).message, /acks gets no response from servers on Redis/);
      fresh.local.emit("local");
      fresh.disconnectSockets();
      await Promise.all(clients.map((client) => next(client, "disconnect")));
      for (const [index, client] of clients.entries()) {
        assert.deepEqual(received(client, "n"), expected);
        assert.deepEqual([received(client, "question").length, received(client, "local").length], [2, index]);
      }
    });
  }

  for (const close of [false, true]) {
    test(`the Redis emitter's commands apply in a namespace without servers (close: ${close})`, async () => {
      const [namespace, notices] = ["/jobs", []];
      const [{ io }] = await harness.startTwoWorkers(nodes, application(namespace, notices));
      const clients = await Promise.all(nodes.map((node) => connect(node, { namespace })));
      // The bridge misses what is published before it has subscribed.
      const leaders = () => Promise.all(nodes.map((node) => node.metric("starling_bridge_leads")));
      await eventually(async () => (await leaders()).includes(1));
      const emitter = new RedisEmitter(await redis.connect()).of(namespace);
      emitter.serverSideEmit("connection", "not a socket");
      emitter.serverSideEmit("notice", { a: 1 });
      emitter.in("lobby").socketsJoin("banned");
      emitter.socketsLeave("lobby");
      await eventually(async () => (await io.of(namespace).in("banned").except("lobby").fetchSockets()).length === 3);
      emitter.in("banned").disconnectSockets(close);
      const reasons = await Promise.all(clients.map((client) => next(client, "disconnect")));
      for (const [reason] of reasons) assert.equal(reason, "io server disconnect");
      await eventually(() => notices.length >= 2);
      assert.deepEqual(notices, [{ a: 1 }, { a: 1 }]);
    });
  }

  test("a worker's broadcasts reach the old servers once and in order while a node is killed", async () => {
    const { fresh, clients } = await sideBySide("/");
    for (const n of range(100)) fresh.emit("n", n);
    await nodes[0].stop("SIGKILL");
    for (const n of range(100, 100)) fresh.emit("n", n);
    await eventually(() => received(clients[0], "n").includes(199));
    assert.deepEqual(received(clients[0], "n"), range(200));
  });
});
