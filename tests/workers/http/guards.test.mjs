// Handshakes pass through the HTTP server of a worker that has called `useStarling`.

import assert from "node:assert/strict";
import { createServer } from "node:http";
import { createServer as createSecureServer } from "node:https";
import { describe, test } from "node:test";
import { gzipSync } from "node:zlib";
import express from "express";
import session from "express-session";
import { Server } from "socket.io";
import { isPlain } from "../../../worker/js/dist/engine/listeners.js";
import { useStarling } from "../../../worker/js/dist/index.js";
import { codes, connect, eventually, next, sharedNodes, startWorker } from "../../support/workers/harness.mjs";

const TRANSPORTS = ["polling", "websocket"];
const who = (io) => io.on("connection", (socket) => socket.on("who", (reply) => reply(socket.request.user)));

/** A Socket.IO server whose HTTP server calls `guard(request, output, proceed)` first. */
function guarded(guard, server = createServer()) {
  const io = new Server(server);
  for (const event of ["request", "upgrade"]) {
    const [stock] = server.listeners(event);
    server.removeAllListeners(event).on(event, (...args) => guard(args[0], args[1], () => stock(...args)));
  }
  return io;
}

describe("the guards of the HTTP server", () => {
  const nodes = sharedNodes(1);
  const handshake = (options) => fetch(`${nodes[0].url}/socket.io/?EIO=4&transport=polling`, options);

  test("only a server with nothing but Socket.IO's listeners is skipped", () => {
    const attached = (options) => new Server(createServer(express()), options).httpServer;
    assert.ok(isPlain(attached()) && isPlain(attached({ serveClient: false })));
    for (const event of ["request", "upgrade", "connection"]) assert.ok(!isPlain(attached().on(event, () => {})), event);
    assert.ok(!isPlain(guarded(() => {}).httpServer));
    assert.ok(!isPlain(Object.assign(attached(), { emit() {} })));
  });

  for (const [scheme, create] of Object.entries({ HTTP: createServer, HTTPS: createSecureServer })) {
    test(`a listener of an ${scheme} server refuses a client, or adds to its request`, async () => {
      const guard = (request, output, proceed) => {
        request.user = request.headers.authorization;
        setImmediate(() => (request.user ? proceed() : output.destroy()));
      };
      const worker = await startWorker(nodes, who, { io: guarded(guard, create()) });
      for (const transport of TRANSPORTS) {
        const ann = await connect(nodes[0], { transports: [transport], extraHeaders: { authorization: "ann" } });
        assert.equal(await ann.emitWithAck("who"), "ann");
        await assert.rejects(connect(nodes[0], { transports: [transport] }));
      }
      assert.deepEqual([worker.io.engine.clientsCount, codes(worker)], [2, []]);
    });
  }

  test("a refusal keeps its status, headers and body, also if that is compressed or looks like a success", async () => {
    const guard = ({ headers }, response) =>
      response.writeHead(Number(headers.status), { "content-encoding": "gzip", "x-why": "guest" }).end(gzipSync("né"));
    const { io } = await startWorker(nodes, who, { io: guarded(guard) });
    for (const status of [200, 401, 429]) {
      const reply = await handshake({ headers: { status } });
      assert.deepEqual([reply.status, reply.headers.get("x-why"), await reply.text()], [status, "guest", "né"]);
    }
    assert.equal(io.engine.clientsCount, 0);
  });

  test("the cookies of Express and of the engine both reach the client", async () => {
    const io = new Server(createServer(), { cookie: { name: "route", maxAge: 60 } });
    const sessions = session({ secret: "secret", resave: false, saveUninitialized: true });
    const app = express().use(sessions, io.engine.handleRequest.bind(io.engine));
    io.httpServer.removeAllListeners("request").on("request", app);
    await startWorker(nodes, who, { io });
    const reply = await handshake();
    assert.match(await reply.text(), /^0\{"sid"/);
    assert.match(reply.headers.getSetCookie().sort().join("\n"), /^connect\.sid=.*\nroute=.*; Max-Age=60; Path=\/; HttpOnly; SameSite=Lax$/);
    assert.equal(io.engine.clientsCount, 1);
  });

  test("a listener beside that of Socket.IO can close a WebSocket later", async () => {
    const io = new Server(createServer());
    const upgrade = next(io.httpServer, "upgrade");
    await startWorker(nodes, who, { io });
    const ann = await connect(nodes[0], { transports: ["websocket"] });
    (await upgrade)[1].destroy();
    assert.equal((await next(ann, "disconnect"))[0], "transport close");
  });

  for (const requireGuards of [false, undefined]) {
    test(`a middleware's redirect ${requireGuards === false ? "is ignored with requireGuards: false" : "refuses the handshake"}`, async () => {
      const io = guarded((_request, response) => response.writeHead(301, { location: "https://chat.test/" }).end());
      const worker = await startWorker(nodes, who, { io, requireGuards });
      const { status } = await handshake({ redirect: "manual" });
      assert.deepEqual([status, codes(worker)], [requireGuards === false ? 200 : 301, ["guard_skipped"]]);
    });
  }

  test("useStarling fails for a server that requests client certificates, unless requireGuards is false", async () => {
    const create = () => new Server(createSecureServer({ requestCert: true }));
    await assert.rejects(useStarling(create(), { url: nodes[0].admin }), /client certificates/);
    assert.deepEqual(codes(await startWorker(nodes, who, { io: create(), requireGuards: false })), ["guard_skipped"]);
  });

  test("a move does not spend a ticket again", async () => {
    let tickets = 1;
    const guard = (_request, output, proceed) => (tickets-- > 0 ? proceed() : output.destroy());
    const first = await startWorker(nodes, who, { io: guarded(guard), resume: true });
    const ann = await connect(nodes[0], { transports: ["websocket"] });
    const second = await startWorker(nodes, who, { io: guarded(guard), resume: true });
    await first.starling.close();
    await eventually(() => second.io.sockets.sockets.has(ann.id));
    await ann.emitWithAck("who");
    assert.equal(tickets, 0);
  });

  test("references to the engine, the adapter and a room keep working", async () => {
    const io = new Server(createServer()).on("connection", (socket) => void socket.join("call")).server;
    const [{ engine }, { adapter }, call] = [io, io.sockets, io.to("call")];
    const [{ rooms }, { clients }, seen] = [adapter, engine, []];
    await startWorker(nodes, undefined, { io });
    engine.use((_request, _response, proceed) => proceed(void seen.push("middleware")));
    adapter.on("create-room", (room) => seen.push(room));
    const ann = await connect(nodes[0]);
    await Promise.all([next(ann, "news"), call.emit("news")]);
    assert.deepEqual([rooms.get("call").size, engine.clientsCount, Object.keys(clients).length], [1, 1, 1]);
    assert.deepEqual(seen, ["middleware", ann.id, "call"]);
  });
});
