// The ways in which an application may set up its server, and the mistakes that are reported.

import "reflect-metadata";
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { createServer } from "node:http";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Module, UseGuards } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { SubscribeMessage, WebSocketGateway } from "@nestjs/websockets";
import { Server } from "socket.io";
import { Adapter } from "socket.io-adapter";
import msgpack from "socket.io-msgpack-parser";
import { Decoder, Encoder } from "socket.io-parser";
import { listen } from "../../support/ports.mjs";
import { saved } from "../../support/scratch.mjs";
import { Emitter } from "../../../worker/js/dist/emitter.js";
import { useStarling } from "../../../worker/js/dist/index.js";
import { StarlingIoAdapter } from "../../../worker/js/dist/nest.js";
import { client, codes, connect, defer, eventually, next, sharedNodes, startWorker } from "../../support/workers/harness.mjs";

const echo = (namespace) => namespace.on("connection", (socket) => socket.on("echo", (value, reply) => reply(value)));

async function listening() {
  const server = createServer((_request, response) => response.end("page"));
  defer(() => server.close().closeAllConnections());
  return { server, url: await listen(server) };
}

/** The arguments of a method's decorator. */
const methodOf = ({ prototype }, name) => [prototype, name, Object.getOwnPropertyDescriptor(prototype, name)];

function nestApplication(Gateway) {
  class Application {}
  Module({ providers: [Gateway] })(Application);
  return NestFactory.create(Application, { logger: false });
}

describe("setting up a server", () => {
  const nodes = sharedNodes(1);

  test("namespaces, middleware and listeners from before and after the call are all used", async () => {
    const { server, url } = await listening();
    const seen = [];
    const prepare = (io, name) => {
      echo(io.of(`/${name}`)).use((_socket, proceed) => proceed(void seen.push(`${name} middleware`)));
      io.of(`/${name}`).adapter.on("create-room", () => seen.push(`${name} room`));
      io.engine.use((_request, _response, proceed) => proceed(void seen.push(`${name} engine`)));
      io.engine.on("connection", () => seen.push(`${name} connection`));
    };
    const worker = await startWorker(nodes, (io) => prepare(io, "early"), { io: new Server(server) });
    prepare(worker.io, "late");
    for (const name of ["early", "late"]) {
      assert.equal(await (await connect(nodes[0], { namespace: `/${name}` })).emitWithAck("echo", 1), 1);
      const engine = ["early engine", "late engine", "early connection", "late connection"];
      assert.deepEqual(seen.splice(0), [...engine, `${name} middleware`, `${name} room`]);
    }
    assert.equal(worker.io.engine.clientsCount, 2);
    assert.equal(await (await fetch(url)).text(), "page");
    assert.deepEqual(codes(worker), []);
  });

  test("an HTTP server may be attached later, and its direct clients are refused with a warning", async () => {
    const own = await listening();
    const worker = await startWorker(nodes, echo);
    worker.io.attach(own.server, { pingInterval: 1234 });
    await next(client(own), "connect_error");
    assert.equal(await (await connect(nodes[0])).emitWithAck("echo", 1), 1);
    assert.deepEqual(codes(worker), ["settings_differ", "direct_connection"]);
    assert.match(worker.warnings[0].message, /^pingInterval is 1234 in the application and 25000 on the node/);
  });

  test("another adapter is replaced with a warning before the call, and refused after it", async () => {
    const worker = await startWorker(nodes, (io) => io.adapter(class RedisAdapter extends Adapter {}));
    assert.deepEqual(codes(worker), ["adapter_replaced"]);
    assert.throws(() => worker.io.adapter(Adapter), { code: "unsupported" });
    await assert.rejects(useStarling(worker.io, { url: nodes[0].admin }), /already called/);
  });

  test("an application keeps its MessagePack parser", async () => {
    const worker = await startWorker(nodes, echo, { server: { parser: msgpack } });
    const ann = await connect(nodes[0], { parser: msgpack });
    assert.deepEqual(Buffer.from((await ann.emitWithAck("echo", { bytes: Buffer.from([1]) })).bytes), Buffer.from([1]));
    worker.io.emit("news", { n: 1 });
    assert.deepEqual(await next(ann, "news"), [{ n: 1 }]);
    assert.deepEqual(codes(worker), []);
  });

  test("MessagePack dates keep their type, and a date's text stays a string", async () => {
    const worker = await startWorker(nodes, echo, { server: { parser: msgpack } });
    const [ann, bob] = [await connect(nodes[0], { parser: msgpack }), await connect(nodes[0])];
    const dates = [new Date(1_700_000_000_123), new Date(-1e14)];
    const value = { dates, text: dates[0].toISOString() };
    const [, , [seen]] = await Promise.all([
      ann.emitWithAck("echo", value).then((reply) => assert.deepEqual(reply, value)),
      ann.emitWithAck("echo", [Buffer.from([1]), value]).then((reply) => assert.deepEqual(reply[1], value)),
      next(worker.io.sockets.sockets.get(ann.id), "echo"),
    ]);
    assert.deepEqual(seen, value);
    const emitter = new Emitter({ url: nodes[0].admin });
    for (const sender of [worker.io, emitter]) {
      const [[packed], [plain]] = await Promise.all([next(ann, "news"), next(bob, "news"), sender.emit("news", value)]);
      assert.deepEqual([packed, plain], [value, JSON.parse(JSON.stringify(value))]);
    }
    await emitter.close();
  });

  test("a parser with another format is refused", async () => {
    class JsonEncoder extends Encoder {
      encode = (packet) => [JSON.stringify(packet)];
    }
    const parser = { Encoder: JsonEncoder, Decoder };
    await assert.rejects(useStarling(new Server({ parser }), { url: nodes[0].admin }), /custom parser/);
  });

  test("io.close() closes the clients' transports and the links", async () => {
    const { io, starling } = await startWorker(nodes);
    const ann = await connect(nodes[0]);
    const ends = Promise.all([next(io.sockets.sockets.get(ann.id), "disconnect"), next(ann, "disconnect")]);
    await io.close();
    assert.deepEqual(
      (await ends).map(([reason]) => reason),
      ["server shutting down", "transport close"],
    );
    await eventually(() => starling.nodes.length === 0);
  });

  test("a NestJS gateway runs with the adapter, and has clients only between its startup and shutdown hooks", async () => {
    let connecting;
    const seen = [];
    class Gateway {
      afterInit(namespace) {
        this.namespace = namespace;
      }
      async onApplicationBootstrap() {
        await adapter.starling;
        connecting = connect(nodes[0], { namespace: "/math" });
        await Promise.race([connecting, sleep(300)]);
        this.namespace.use((_socket, proceed) => proceed(void seen.push("middleware")));
      }
      onModuleDestroy() {
        seen.push(`destroyed with ${this.namespace.sockets.size} sockets`);
      }
      double(_socket, n) {
        return 2 * n;
      }
    }
    SubscribeMessage("double")(...methodOf(Gateway, "double"));
    WebSocketGateway({ namespace: "/math" })(Gateway);
    const app = await nestApplication(Gateway);
    const adapter = new StarlingIoAdapter(app, { url: nodes[0].admin, closeWindow: 100 });
    await app.useWebSocketAdapter(adapter).init();
    defer(() => app.close());
    const starling = await adapter.starling;
    const ann = await connecting;
    assert.deepEqual(seen, ["middleware"]);
    assert.equal(await ann.emitWithAck("double", 21), 42);
    await Promise.all([app.close(), next(ann, "disconnect")]);
    assert.deepEqual(seen, ["middleware", "destroyed with 0 sockets"]);
    await eventually(() => starling.nodes.length === 0);
  });

  for (const resume of [false, true]) {
    test(`NestJS runs no handler after onModuleDestroy, ${resume ? "with" : "without"} resume`, async () => {
      const counts = { guarded: 0, handled: 0 };
      let atDestroy;
      class Gateway {
        onModuleDestroy() {
          atDestroy = { ...counts };
        }
        write() {
          counts.handled++;
        }
      }
      const write = methodOf(Gateway, "write");
      SubscribeMessage("write")(...write);
      // The guard delays each handler beyond the closing window.
      UseGuards({ canActivate: () => sleep(400, ++counts.guarded) })(...write);
      WebSocketGateway()(Gateway);
      const app = await nestApplication(Gateway);
      const adapter = new StarlingIoAdapter(app, { url: nodes[0].admin, closeWindow: 100, resume });
      await app.useWebSocketAdapter(adapter).init();
      defer(() => app.close());
      await adapter.starling;
      const ann = await connect(nodes[0], { reconnection: true });
      const timer = setInterval(() => ann.emit("write"), 5);
      defer(() => clearInterval(timer));
      await eventually(() => counts.handled > 0);
      await app.close();
      await eventually(() => counts.handled === counts.guarded);
      assert.deepEqual(atDestroy, counts);
    });
  }
});

describe("a NestJS gateway with recover", () => {
  const nodes = sharedNodes(1);

  test("its clients recover what an async handleDisconnect emits while the application closes", async () => {
    class Gateway {
      async handleDisconnect(socket) {
        await sleep(200);
        socket.nsp.emit("left", socket.id);
      }
    }
    WebSocketGateway()(Gateway);
    const app = await nestApplication(Gateway);
    const adapter = new StarlingIoAdapter(app, { url: nodes[0].admin, recover: true });
    await app.useWebSocketAdapter(adapter).init();
    defer(() => app.close());
    await adapter.starling;
    const ann = await connect(nodes[0]);
    const { id } = ann;
    await Promise.all([app.close(), next(ann, "disconnect")]);
    await startWorker(nodes, echo, { recover: true });
    assert.equal((await next(ann.connect(), "left"))[0], id);
  });
});

describe("a node with keys", () => {
  const [key, readKey] = [randomBytes(32).toString("hex"), randomBytes(32).toString("hex")];
  const row = (role, secret) => `[[admin.keys]]\nrole = "${role}"\nkey_file = ${JSON.stringify(saved(secret))}\n`;
  const nodes = sharedNodes(1, row("worker", key) + row("read", readKey), readKey);

  test("a missing key and a key with another role are refused at once", async () => {
    const url = nodes[0].admin;
    await assert.rejects(useStarling(new Server(), { url }), { code: "link_refused", message: /401: .*key/ });
    await assert.rejects(useStarling(new Server(), { url, key: readKey }), { code: "link_refused", message: /403/ });
  });

  for (const content of [`${key}\n`, Buffer.from(key)]) {
    test(`a worker and an emitter accept the ${content.constructor.name} of a key file`, async () => {
      await startWorker(nodes, echo, { key: content });
      const [ann, emitter] = [await connect(nodes[0]), new Emitter({ url: nodes[0].admin, key: content })];
      emitter.emit("news");
      await Promise.all([next(ann, "news"), emitter.close()]);
    });
  }

  test("key defaults to STARLING_KEY", async () => {
    process.env.STARLING_KEY = key;
    defer(() => delete process.env.STARLING_KEY);
    await startWorker(nodes, echo);
    assert.equal(await (await connect(nodes[0])).emitWithAck("echo", 1), 1);
  });

  test("a key of two lines is refused at once", async () => {
    const options = { url: nodes[0].admin, key: `${key}\n# a comment` };
    const refusal = { message: "key must be one line of printable ASCII" };
    await assert.rejects(useStarling(new Server(), options), refusal);
    assert.throws(() => new Emitter(options), refusal);
  });
});
