// The worker against a scripted node, for what a real node cannot be made to do at a chosen moment.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import { Server } from "socket.io";
import { listen } from "../../support/ports.mjs";
import { useStarling } from "../../../worker/js/dist/index.js";
import { argumentsOf, encodeValue } from "../../../worker/js/dist/wire/packet.js";
import { Reader } from "../../../worker/js/dist/wire/reader.js";
import { Writer } from "../../../worker/js/dist/wire/writer.js";
import { codes, eventually } from "../../support/workers/harness.mjs";
import { scripted } from "../../support/workers/scripted.mjs";

const [HELLO, ACCEPT, REFUSE, ADMIT, BROADCAST, PUBLISH, READ, RELAY] = [65, 66, 67, 69, 73, 78, 80, 81];
const w = new Writer();
const OPEN = w.begin(3).u64(1).json({ method: "GET", url: "/", headers: [], transport: "websocket" }).finish();
const text = (packet) => ({ text: packet, attachments: [] });
const enter = (namespace) => w.begin(4).u64(1).str(namespace).str(`id${namespace}`).packet(text(`0${namespace},`)).finish();
const data = (packet) => w.begin(5).u64(1).packet(text(packet)).finish();

test("a malformed frame ends the link with a reason, and the worker links again", async (t) => {
  const { links, warnings } = await scripted(t);
  links[0].write(w.begin(99).finish());
  await eventually(() => links.length === 2);
  assert.deepEqual(codes({ warnings }), ["protocol_error"]);
  assert.match(warnings[0].message, /the link to mock ended: unknown frame kind 99/);
});

test("events that arrive in one chunk with the close are handled before the disconnect", async (t) => {
  const { io, links } = await scripted(t, (kind, _reader, socket) => {
    if (kind === ACCEPT) socket.write(w.begin(4).u64(1).str("/").str("id").packet(text("0")).finish());
    if (kind !== ADMIT) return;
    socket.write(Buffer.concat([...['2["n",1]', "30[2]", '2["n",3]'].map(data), w.begin(8).u64(1).str("ping timeout").finish()]));
  });
  const seen = [];
  const record = (value) => seen.push(value);
  io.on("connection", (socket) => socket.on("n", record).on("disconnect", record).emit("question", record));
  links[0].write(OPEN);
  await eventually(() => seen.includes("ping timeout"));
  assert.deepEqual(seen, [1, 2, 3, "ping timeout"]);
});

for (const [name, chunk, expected] of [
  ["a CONNECT", [enter("/b"), enter("/a")], "/b connection"],
  ["a CONNECT that is repeated", [enter("/b"), enter("/b")], "/b connection"],
  ["an event", [data('2/a,["n"]'), data('2/b,["n"]')], "/a event"],
  ["a DISCONNECT", [data("1/a,"), data("1/b,")], "/a client namespace disconnect"],
]) {
  test(`${name} is handled although the next packet in the same read violates the protocol`, async (t) => {
    const { io, links } = await scripted(t, (kind, _reader, socket) => kind === ACCEPT && socket.write(enter("/a")));
    const seen = [];
    for (const namespace of ["/a", "/b"]) {
      const record = (what) => seen.push(`${namespace} ${what}`);
      io.of(namespace).on("connection", (socket) => record("connection", socket.on("n", () => record("event")).on("disconnect", record)));
    }
    links[0].write(OPEN);
    await eventually(() => seen.length === 1);
    links[0].write(Buffer.concat(chunk));
    await eventually(() => seen.length > 1);
    assert.equal(seen[1], expected);
  });
}

test("an async handler that waits for no I/O finishes before the next client's starts", async (t) => {
  const conns = Array.from({ length: 600 }, (_, at) => at + 1);
  const handshake = { url: "/", headers: [], transport: "websocket" };
  const { io, links } = await scripted(t);
  const sendAll = (frameOf) => links[0].write(Buffer.concat(conns.flatMap(frameOf)));
  let [counter, calls] = [0, 0];
  async function add() {
    calls++;
    const value = await counter;
    await new Promise(process.nextTick);
    counter = value + 1;
  }
  io.on("connection", (socket) => add(socket.on("add", add).on("disconnect", add)));
  sendAll((conn) => w.begin(3).u64(conn).json(handshake).finish());
  await eventually(() => io.engine.clientsCount === conns.length);
  sendAll((conn) => w.begin(4).u64(conn).str("/").str(`id${conn}`).packet(text("0")).finish());
  await eventually(() => calls === conns.length);
  sendAll((conn) => [
    w.begin(5).u64(conn).packet(text('2["add"]')).finish(),
    w.begin(8).u64(conn).str("transport close").finish(),
  ]);
  await eventually(() => calls === 3 * conns.length);
  assert.equal(counter, calls);
});

test("a client that arrives while the worker links meets the middleware that is added after the await", async (t) => {
  let verdict;
  const { io } = await scripted(t, (kind, _reader, socket) => {
    if (kind === HELLO) socket.write(OPEN);
    if (kind === ACCEPT || kind === REFUSE) verdict = kind;
  });
  io.engine.use((_request, _response, next) => next(new Error("not allowed")));
  await eventually(() => verdict);
  assert.equal(verdict, REFUSE);
});

test("an event that the room's owner refuses is reported as plain text", async (t) => {
  const { io, warnings } = await scripted(t, (kind, reader, socket) => {
    const error = { code: "unavailable", message: "no owner\n\u009b\u202eé" };
    if (kind === PUBLISH) socket.write(w.begin(13).u32(reader.u32()).json({ error }).finish());
  });
  io.to("chat").emit("message");
  await eventually(() => warnings.length > 0);
  assert.equal(warnings[0].code, "publish_failed");
  assert.match(warnings[0].message, /room "chat" of \/ may lack an event: no owner\\u000a\\u009b\\u202eé$/);
});

test("a read of history waits for the worker's earlier events, but not for later ones", async (t) => {
  const replies = [];
  const { io, starling, links } = await scripted(t, (kind, reader, socket) => {
    if (kind === PUBLISH) replies.push(w.begin(13).u32(reader.u32()).json({}).finish());
    if (kind === READ) socket.write(w.begin(15).u32(reader.u32()).json({ more: replies.length }).u32(0).finish());
  });
  let page;
  io.to("chat").emit("earlier");
  starling.history("chat", { last: 1 }).then((result) => (page = result));
  io.to("chat").emit("later");
  await eventually(() => replies.length === 2);
  links[0].write(replies.shift());
  await eventually(() => page);
  assert.equal(page.more, 1, "the node had one unanswered event when it got the read");
  links[0].write(replies.shift());
});

test("a history range that a node could not decode is refused", async (t) => {
  const { starling } = await scripted(t, (kind, reader, socket) => {
    if (kind === READ) socket.write(w.begin(15).u32(reader.u32()).json({}).u32(0).finish());
  });
  const limits = [-1, 1.5, "10", 2 ** 32].map((limit) => ({ since: 0, epoch: "e", limit }));
  for (const range of [{ last: 2 ** 32 }, { since: 0, epoch: "\ud800" }, ...limits]) {
    await assert.rejects(starling.history("chat", range), { code: "invalid_argument" }, JSON.stringify(range));
  }
  assert.deepEqual((await starling.history("chat", { since: 0, epoch: "e", limit: 10 })).events, []);
});

test("a port without a node, a wrong URL and an object that is no server are refused", async () => {
  const server = createServer((_request, response) => response.writeHead(404).end());
  const url = await listen(server);
  await assert.rejects(useStarling(new Server(), { url }), { code: "link_refused", message: /404: is this the admin/ });
  await once(server.close(), "close");
  await assert.rejects(useStarling(new Server(), { url, connectTimeout: 0 }), { code: "node_unreachable" });
  await assert.rejects(useStarling(new Server(), { url: "localhost:3001" }), { code: "invalid_argument" });
  await assert.rejects(useStarling({}, { url }), { code: "unsupported", message: /lacks Server._nsps/ });
});

for (const [release, headers] of [["0.1.0", ""], ["0.6.0", "Starling-Node: 1\r\nStarling-Revision: 6\r\n"]]) {
  test(`a node of ${release} is refused before HELLO, with a message that names the upgrade`, async (t) => {
    let [received, isClosed] = [0, false];
    const server = createServer().on("upgrade", (_request, socket) => {
      socket.on("data", ({ length }) => (received += length)).on("end", () => (isClosed = Boolean(socket.end())));
      socket.write(`HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: starling-worker/1\r\n${headers}\r\n`);
    });
    t.after(() => server.close());
    const refusal = { code: "link_refused", message: /upgrade all nodes and worker packages to 0\.8\.0 first/ };
    await assert.rejects(useStarling(new Server(), { url: await listen(server) }), refusal);
    await eventually(() => isClosed);
    assert.equal(received, 0);
  });
}

test("a node of 0.7.0 is refused at its WELCOME, with a message that names the upgrade", async (t) => {
  const refusal = { code: "link_refused", message: /upgrade all nodes and worker packages to 0\.8\.0 first/ };
  const server = createServer().on("upgrade", (_request, socket) => {
    socket.write("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: starling-worker/1\r\nStarling-Node: 1\r\nStarling-Revision: 7\r\n\r\n");
    socket.on("error", () => {}).on("end", () => socket.end()).once("data", () => {
      socket.write(w.begin(1).json({ node: 1, name: "old", settings: { timings: true, reports: true } }).finish());
      socket.write(w.begin(2).json({ nodes: [], workers: [], own: [], guarded: false, draining: false }).finish());
    });
  });
  t.after(() => server.close());
  await assert.rejects(useStarling(new Server(), { url: await listen(server) }), refusal);
});

test("the worker sends every field that a node of 0.8.0 reads", async (t) => {
  let hello;
  const seqs = [];
  const script = (kind, r, socket) => {
    if (kind === HELLO) hello = r.json();
    if (kind === BROADCAST) seqs.push([r.str(), r.strings(), r.strings(), r.u8(), r.u64()].at(-1));
    if (kind !== PUBLISH) return;
    socket.write(w.begin(13).u32(r.u32()).json({}).finish());
    seqs.push([r.u64(), r.str(), r.str(), r.strings(), r.u8(), r.u64()].at(-1));
  };
  const { io } = await scripted(t, script, { recover: true });
  for (const room of ["plain", "chat"]) io.to(room).emit("message");
  await eventually(() => seqs.length === 2);
  const expected = { pongs: true, probes: true, interest: true, seen: true, types: true, removals: true, recover: true };
  assert.deepEqual([hello, seqs], [{ ...hello, ...expected }, [0, 0]]);
  for (const key of ["backlog", "position", "visible", "peers", "partial", "profile"]) assert.ok(key in hello, key);
});

test("a request of an unknown type gets an empty response, so that a worker of a later release does not wait", async (t) => {
  let response;
  const { links } = await scripted(t, (kind, r) => kind === RELAY && (response ??= [r.str(), ...argumentsOf(new Reader(r.bytes()).packet())]));
  links[0].write(w.begin(12).str("peer").nestedPacket(encodeValue({ type: "flush", request: 5 })).finish());
  await eventually(() => response);
  assert.deepEqual(response, ["peer", { type: "response", request: 5, body: [] }]);
});
