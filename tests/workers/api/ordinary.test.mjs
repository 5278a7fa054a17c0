// What ordinary programs and their tools do with a stock server.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { execFile } from "node:child_process";
import { EventEmitter, once } from "node:events";
import { createServer } from "node:http";
import { describe, test } from "node:test";
import { promisify } from "node:util";
import { Server } from "socket.io";
import { Decoder, Encoder } from "socket.io-parser";
import { listen } from "../../support/ports.mjs";
import { useStarling } from "../../../worker/js/dist/index.js";
import { codes, connect, eventually, next, range, received, sharedNodes, startWorker } from "../../support/workers/harness.mjs";

describe("ordinary programs", () => {
  const nodes = sharedNodes(1);

  /** Runs `body` in a process with `io`, `starling` and a connected `client`. `first` precedes the imports. */
  function program(first, body, options = {}) {
    const source = `${first}
      (async () => {
        const server = require("node:http").createServer().listen(0, "127.0.0.1");
        const io = new (require("socket.io").Server)(server).on("connection", () => {}).server;
        const starling = await require("starling-worker").useStarling(io, ${JSON.stringify({ url: nodes[0].admin, ...options })});
        const client = require("socket.io-client").io("${nodes[0].url}", { transports: ["websocket"], reconnection: false });
        await new Promise((resolve) => client.on("connect", resolve));
        const socket = io.sockets.sockets.get(client.id);
        ${body}
      })();`;
    return promisify(execFile)(process.execPath, ["-e", source], { cwd: new URL("../../../worker/js/", import.meta.url) });
  }

  test("closing the HTTP server ends the worker, and then the process", async () => {
    const body = `socket.on("disconnect", () => console.log("disconnected")); server.close();`;
    assert.equal((await program("", body)).stdout, "disconnected\n");
  });

  test("a worker outlives a close before listening, and the close of one of two servers", async () => {
    const servers = [createServer(), createServer()];
    const worker = await startWorker(nodes, (io) => io.attach(servers[0]));
    worker.io.attach(servers[1]);
    await once(servers[0].close(), "close");
    await Promise.all(servers.map((server) => listen(server)));
    await once(servers[0].close(), "close");
    const ann = await connect(nodes[0]);
    await Promise.all([next(ann, "disconnect"), servers[1].close()]);
    await eventually(() => worker.starling.nodes.length === 0);
    await listen(servers[1]);
    servers[1].close();
    assert.match(worker.warnings[0].message, /create a new Server/);
  });

  test("a rejection ends the process only if the application does not handle it", async () => {
    const run = (handler) => {
      const body = `socket.on("edit", ${handler}).on("alive", (reply) => setTimeout(reply, 50));
        await client.emit("edit").emitWithAck("alive");
        client.close();
        await io.close();`;
      return program("", body, { resume: true });
    };
    await run(`() => { const edit = Promise.reject(new Error("conflict")); edit.catch(() => {}); return edit; }`);
    for (const handler of [
      `() => Promise.reject(new Error("conflict"))`,
      `async () => { throw new Error("conflict"); }`,
    ])
      await assert.rejects(run(handler), { code: 1, stderr: /Error: conflict/ });
  });

  test("fake timers do not stop a worker or an emitter", async () => {
    const fakes = `for (const name of ["setTimeout", "setInterval", "setImmediate", "queueMicrotask"])
        globalThis[name] = () => ({ unref() {} });
      Object.defineProperty(globalThis, "performance", { value: { now: () => 0, mark() {} } });`;
    const body = `socket.on("echo", async (value, reply) => reply(value));
      console.log(await client.emitWithAck("echo", "reply"));
      const emitter = new (require("starling-worker/emitter").Emitter)({ url: "${nodes[0].admin}" });
      const got = new Promise((resolve) => client.on("job", resolve));
      emitter.emit("job", "event");
      console.log((await Promise.all([got, emitter.close()]))[0]);
      await io.close();
      client.close();`;
    assert.equal((await program(fakes, body, { recover: true })).stdout, "reply\nevent\n");
  });

  test("a client's asynchronous context reaches no other client", async () => {
    const current = new AsyncLocalStorage();
    const strangers = [];
    const allowRequest = ({ _query: { user } }, decide) => {
      if (user) current.enterWith(user);
      decide(null, true);
    };
    const setUp = (io) =>
      io.on("connection", (socket) => {
        const check = () =>
          ![undefined, socket.handshake.query.user].includes(current.getStore()) && strangers.push(current.getStore());
        check();
        socket.onAny(check).on("disconnect", check);
        socket.on("ping", (reply) => {
          check();
          current.run(socket.handshake.query.user, () => reply(io.emit("noise")));
        });
      });
    const { io } = await startWorker(nodes, setUp, { server: { allowRequest } });
    const clients = [];
    for (const query of [{}, { user: "admin" }, {}, { user: "bob" }]) clients.push(await connect(nodes[0], { query }));
    await Promise.all(range(80).map((n) => clients[n % 4].emitWithAck("ping")));
    for (const client of clients) client.emit("ping", () => {}).disconnect();
    await eventually(() => io.sockets.sockets.size === 0);
    assert.deepEqual(strangers, []);
  });

  test("a parser's replacer and reviver apply to events, broadcasts, acks and history", async () => {
    const parser = {
      Encoder: class extends Encoder {
        constructor() {
          super((_key, value) => (typeof value === "bigint" ? { digits: String(value) } : value));
        }
      },
      Decoder: class extends Decoder {
        constructor() {
          super((_key, value) => (value?.digits ? BigInt(value.digits) : value));
        }
      },
    };
    const { io, starling } = await startWorker(nodes, undefined, { server: { parser }, recover: true });
    const [ann, big] = [await connect(nodes[0], { parser }), 2n ** 60n];
    const socket = io.sockets.sockets.get(ann.id).on("double", (value, reply) => reply(2n * value));
    ann.on("half", (value, reply) => reply(value / 2n));
    socket.join("chat:big");
    socket.emit("n", big);
    io.to("chat:big").emit("n", big + 1n, Buffer.from([1]));
    assert.equal(await ann.emitWithAck("double", big), 2n * big);
    assert.deepEqual(await io.timeout(20_000).emitWithAck("half", big), [big / 2n]);
    assert.deepEqual(received(ann, "n"), [big, big + 1n]);
    assert.deepEqual((await starling.history("chat:big", { last: 1 })).events[0].args, [big + 1n, Buffer.from([1])]);
  });

  test("the engine of another runtime is refused with the remedy", async () => {
    const engine = () => Object.assign(new EventEmitter(), { opts: {} });
    const refusal = { code: "unsupported", message: /remove io\.bind/ };
    await assert.rejects(useStarling(new Server().bind(engine()), { url: nodes[0].admin }), refusal);
    const { io } = await startWorker(nodes);
    assert.throws(() => io.bind(engine()), refusal);
  });

  for (const server of [{}, { connectionStateRecovery: {} }]) {
    test(`a minifier may rename the built-in adapter of ${JSON.stringify(server)}`, async () => {
      const rename = (io) => Object.defineProperty(io.sockets.adapter.constructor, "name", { value: "a" });
      assert.deepEqual(codes(await startWorker(nodes, rename, { server })), []);
    });
  }
});
