// The features of socket.io, with two workers on three nodes.

import assert from "node:assert/strict";
import { IncomingMessage } from "node:http";
import { describe, test } from "node:test";
import session from "express-session";
import * as harness from "../../support/workers/harness.mjs";

const { client, connect, connectTo, eventually, next, range, received, startTwoWorkers, startWorker } = harness;
const idsIn = async (target) => (await target.fetchSockets()).map(({ id }) => id);
const handshake = (node, headers) => fetch(`${node.url}/socket.io/?EIO=4&transport=polling`, { headers });

describe("socket.io behind Starling", () => {
  const nodes = harness.sharedNodes(3);

  /** Two workers, each with one client on a node of its own. */
  async function pair(setUp, options) {
    const [a, b] = await startTwoWorkers(nodes, setUp, options);
    const [ann, annSocket] = await connectTo(a, nodes[0]);
    const [bob, bobSocket] = await connectTo(b, nodes[1]);
    await eventually(() => a.io.sockets.sockets.size + b.io.sockets.sockets.size === 2);
    return { a, b, ann, annSocket, bob, bobSocket };
  }

  /** Resolves when these clients have everything that the worker has sent so far. */
  async function flush({ io }, ...clients) {
    const arrivals = clients.map((each) => next(each, "flush"));
    io.emit("flush");
    await Promise.all(arrivals);
    for (const each of clients) each.events.pop();
  }

  test("the handshake, the request and the transport upgrade are visible", async () => {
    const sockets = [];
    await startTwoWorkers(nodes, (io) => io.on("connection", (socket) => sockets.push(socket)));
    const options = { auth: { token: "t" }, query: { a: "b c" }, extraHeaders: { "X-Team": "blue" } };
    const ann = await connect(nodes[2], { ...options, transports: ["polling", "websocket"] });
    const [{ id, handshake: seen, request, conn }] = sockets;
    assert.equal(id, ann.id);
    assert.deepEqual([seen.auth, seen.query.a, seen.headers["x-team"]], [{ token: "t" }, "b c", "blue"]);
    assert.deepEqual([seen.address, seen.secure], ["127.0.0.1", false]);
    assert.ok(request instanceof IncomingMessage);
    assert.notEqual(conn.id, ann.io.engine.id);
    await eventually(() => conn.transport.name === "websocket");
  });

  test("middleware refuses with its error, and rooms that it joins start after the connect", async () => {
    const [a] = await startTwoWorkers(nodes, (io) => {
      io.use(async (socket, proceed) => {
        socket.data.id = socket.id;
        socket.join("early");
        io.to("early").emit("too early");
        await io.fetchSockets();
        proceed(socket.handshake.auth.refuse && Object.assign(new Error("no"), { data: { retry: false } }));
      });
      io.on("connection", (socket) => io.to("early").emit("welcome", socket.data.id));
    });
    const [error] = await next(client(nodes[0], { auth: { refuse: true } }), "connect_error");
    assert.deepEqual([error.message, error.data], ["no", { retry: false }]);
    const ann = await connect(nodes[1]);
    await eventually(() => ann.events.length > 0);
    await flush(a, ann);
    assert.deepEqual(ann.events, [["welcome", ann.id]]);
  });

  test("express-session sets its cookie, and each worker finds the session", async () => {
    const store = new session.MemoryStore();
    for (const { io } of await startTwoWorkers(nodes)) {
      io.engine.use(session({ secret: "test", store, resave: false, saveUninitialized: true }));
      io.engine.use((request, _response, proceed) => {
        request.session.visits = (request.session.visits ?? 0) + 1;
        proceed();
      });
      io.on("connection", (socket) => socket.on("visits", (reply) => reply(socket.request.session.visits)));
    }
    const [cookie] = (await handshake(nodes[0])).headers.getSetCookie();
    assert.match(cookie, /^connect\.sid=/);
    for (const visits of [2, 3]) {
      const ann = await connect(nodes[1], { extraHeaders: { cookie: cookie.split(";")[0] } });
      assert.equal(await ann.emitWithAck("visits"), visits);
    }
  });

  test("allowRequest and engine middleware refuse as on a stock server", async () => {
    const allowRequest = (request, decide) => decide("not you", request.headers["x-case"] !== "forbidden");
    const codes = [];
    for (const { io } of await startTwoWorkers(nodes, undefined, { server: { allowRequest } })) {
      io.engine.on("connection_error", ({ code }) => codes.push(code));
      io.engine.on("initial_headers", (headers) => (headers["x-worker"] = "yes"));
      io.engine.use(({ headers }, response, proceed) => {
        if (headers["x-case"] === "ended") response.writeHead(401, { "www-authenticate": "Basic" }).end("log in");
        else proceed(headers["x-case"] === "error" ? new Error("no") : undefined);
      });
    }
    const outcome = async (name, header) => {
      const response = await handshake(nodes[0], { "x-case": name });
      return [response.status, header ? response.headers.get(header) : await response.text()];
    };
    assert.deepEqual(await outcome("forbidden"), [403, '{"code":4,"message":"not you"}']);
    assert.deepEqual(await outcome("error"), [400, '{"code":3,"message":"Bad request"}']);
    assert.deepEqual(await outcome("ended"), [401, "log in"]);
    assert.deepEqual(await outcome("ended", "www-authenticate"), [401, "Basic"]);
    assert.deepEqual(await outcome("fine", "x-worker"), [200, "yes"]);
    assert.deepEqual(codes, [4, 3]);
  });

  test("acks and binary data pass both ways", async () => {
    const { ann, annSocket } = await pair();
    const value = { small: Buffer.from([1, 2]), large: [Buffer.alloc(300_000, 7)] };
    for (const side of [ann, annSocket]) side.on("echo", (argument, reply) => reply(argument));
    assert.deepEqual(await ann.emitWithAck("echo", value), value);
    assert.deepEqual(await annSocket.emitWithAck("echo", value), value);
    await assert.rejects(annSocket.timeout(10).emitWithAck("ignored"), /timed out/);
  });

  test("broadcasts reach the other worker's clients, unless they are local or excepted", async () => {
    const { a, ann, annSocket, bob, bobSocket } = await pair();
    const outgoing = [];
    annSocket.onAnyOutgoing((event) => outgoing.push(event));
    annSocket.join(7);
    assert.deepEqual([...annSocket.rooms], [ann.id, 7]);
    bobSocket.join(7);
    bobSocket.emit("joined");
    await next(bob, "joined");
    a.io.to(7).emit("room");
    a.io.local.emit("local");
    annSocket.broadcast.emit("others");
    a.io.to(bob.id).emit("private");
    await flush(a, ann, bob);
    assert.deepEqual(ann.events.flat(), ["room", "local"]);
    assert.deepEqual(bob.events.flat(), ["joined", "room", "others", "private"]);
    assert.deepEqual(outgoing, ["room", "local", "flush"]);
  });

  test("volatile events reach idle clients", async () => {
    const { a, ann, annSocket, bob } = await pair();
    a.io.volatile.emit("broadcast");
    await Promise.all([next(ann, "broadcast"), next(bob, "broadcast")]);
    annSocket.volatile.emit("direct", 1);
    assert.deepEqual(await next(ann, "direct"), [1]);
  });

  test("disconnecting sees the rooms, and each side gets the stock reason", async () => {
    const { ann, annSocket, bob, bobSocket } = await pair();
    annSocket.join("red");
    annSocket.on("disconnecting", () => annSocket.broadcast.emit("left", [...annSocket.rooms]));
    const { id } = ann;
    ann.disconnect();
    const [[reason], [rooms]] = await Promise.all([next(annSocket, "disconnect"), next(bob, "left")]);
    assert.deepEqual([reason, rooms], ["client namespace disconnect", [id, "red"]]);
    bobSocket.emit("last");
    bobSocket.disconnect(true);
    assert.equal((await next(bob, "disconnect"))[0], "io server disconnect");
    assert.deepEqual(bob.events.at(-1), ["last"]);
  });

  test("dynamic namespaces work, also from a worker that never created one", async () => {
    const workers = await startTwoWorkers(nodes, (io) => io.of(/^\/team-\d+$/));
    const ann = await connect(nodes[0], { namespace: "/team-1" });
    const [home, other] = workers[0].io._nsps.has("/team-1") ? workers : workers.reverse();
    assert.deepEqual(await idsIn(home.io.of("/team-1")), [ann.id]);
    other.io.of("/team-1").emit("hello");
    await next(ann, "hello");
    assert.equal(
      (await next(client(nodes[0], { namespace: "/other" }), "connect_error"))[0].message,
      "Invalid namespace",
    );
  });

  test("fetchSockets returns remote sockets that can be used", async () => {
    const { a, ann, bob, bobSocket } = await pair();
    bobSocket.data = { name: "bob", avatar: Buffer.from([1]) };
    assert.deepEqual(await idsIn(a.io), [ann.id, bob.id]);
    assert.deepEqual(await a.io.allSockets(), new Set([ann.id, bob.id]));
    assert.equal((await a.io.local.fetchSockets()).length, 1);
    const [remote] = await a.io.in(bob.id).fetchSockets();
    assert.deepEqual(
      [remote.data, remote.handshake.address, [...remote.rooms]],
      [bobSocket.data, "127.0.0.1", [bob.id]],
    );
    bob.on("question", (reply) => reply(42));
    assert.equal(
      await new Promise((resolve) => remote.timeout(20_000).emit("question", (_error, n) => resolve(n))),
      42,
    );
    remote.disconnect();
    assert.deepEqual((await next(bobSocket, "disconnect"))[0], "server namespace disconnect");
  });

  test("serverSideEmit reaches the other worker in order, with and without an ack", async () => {
    const [a, b] = await startTwoWorkers(nodes);
    const seen = [];
    for (const { io } of [a, b]) io.on("note", (n) => seen.push(n)).on("count", (reply) => reply(seen.length));
    for (const n of [1, 2, 3]) a.io.serverSideEmit("note", n);
    assert.deepEqual(await a.io.serverSideEmitWithAck("count"), [3]);
    assert.deepEqual(seen, [1, 2, 3]);
  });

  test("a broadcast collects the acks of all workers' clients, or those before the timeout", async () => {
    const { a, ann, bob } = await pair();
    ann.on("name", (reply) => reply("ann"));
    bob.on("name", (reply) => reply("bob"));
    assert.deepEqual((await a.io.timeout(20_000).emitWithAck("name")).sort(), ["ann", "bob"]);
    assert.deepEqual(await a.io.local.timeout(20_000).emitWithAck("name"), ["ann"]);
    assert.deepEqual(await a.io.to("empty").timeout(20_000).emitWithAck("name"), []);
    await assert.rejects(a.io.timeout(20).emitWithAck("ignored"), { message: /timed out/, responses: [] });
  });

  test("bulk operations apply to both workers before a later fetchSockets", async () => {
    const { a, ann, bob, bobSocket } = await pair();
    for (let round = 0; round < 20; round++) {
      a.io.socketsJoin("all");
      assert.equal((await a.io.in("all").fetchSockets()).length, 2);
      assert.ok(bobSocket.rooms.has("all"));
      a.io.socketsLeave("all");
      assert.equal((await a.io.in("all").fetchSockets()).length, 0);
    }
    a.io.emit("bye", 1);
    a.io.disconnectSockets(true);
    assert.deepEqual(await a.io.fetchSockets(), []);
    await eventually(() => ann.disconnected && bob.disconnected);
    assert.deepEqual([received(ann, "bye"), received(bob, "bye")], [[1], [1]]);
  });

  test("a broadcast crosses each link once, whatever the number of members", async () => {
    const worker = await startWorker(nodes, (io) => io.on("connection", (socket) => socket.join("all")));
    const members = await Promise.all(range(12).map((index) => connect(nodes[index % nodes.length])));
    const linkBytes = () =>
      Promise.all(nodes.map((node) => node.metric("starling_worker_bytes_total", { direction: "received" })));
    const before = await linkBytes();
    const text = "x".repeat(10_000);
    worker.io.to("all").emit("text", text);
    await eventually(() => members.every((member) => received(member, "text").length === 1));
    const copies = (await linkBytes()).map((bytes, index) => Math.floor((bytes - before[index]) / text.length));
    assert.deepEqual(copies, [1, 1, 1]);
  });

  test("the HTTP API publishes to a worker's rooms and changes its sockets", async () => {
    const { ann, annSocket } = await pair();
    const call = async (path, body) => assert.equal((await nodes[2].ask(path, JSON.stringify(body))).status, 200);
    await call("/api/join", { socket: ann.id, rooms: ["news"] });
    await eventually(() => annSocket.rooms.has("news"));
    await call("/api/publish", { room: "news", event: "headline", args: ["hello"] });
    await eventually(() => received(ann, "headline").length === 1);
    await call("/api/disconnect", { socket: ann.id });
    await eventually(() => annSocket.disconnected && ann.disconnected);
  });
});
