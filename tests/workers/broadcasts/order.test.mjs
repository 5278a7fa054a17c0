// Seeded random sequences of operations give every client exactly what a stock server gives, on three nodes.

import assert from "node:assert/strict";
import { createServer } from "node:http";
import { describe, test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Server } from "socket.io";
import { listen } from "../../support/ports.mjs";
import * as harness from "../../support/workers/harness.mjs";

const { connect, defer, eventually, range, readyOnAllNodes, seeEachOther, sharedNodes, startWorker } = harness;
const CLIENTS = 9;
const OPERATIONS = 400;
const SEEDS = process.env.SEED ? [Number(process.env.SEED)] : range(4, 1);

/** Mulberry32. Returns a function that gives whole numbers below its argument. */
function generator(seed) {
  return (below) => {
    seed = (seed + 0x6d2b79f5) | 0;
    let t = Math.imul(seed ^ (seed >>> 15), 1 | seed);
    t = (t + Math.imul(t ^ (t >>> 7), 61 | t)) ^ t;
    return ((t ^ (t >>> 14)) >>> 0) % below;
  };
}

/** The operations of one seed. `sockets` are real ones, or those of `fetchSockets` for another worker's clients. */
function operations(random, seed, io, sockets, requests, results) {
  const pick = (items) => items[random(items.length)];
  const rooms = ["red", "green", 7, `chat:${seed}:a`, `chat:${seed}:b`];
  const [room, socket] = [() => pick(rooms), () => pick(sockets)];
  const payload = (n) => (random(8) === 0 ? { n, bytes: Buffer.from([n % 256]) } : n);
  const collect = (target, n) =>
    results.push(
      target
        .timeout(20_000)
        .emitWithAck("question", n)
        .then((all) => all.sort()),
    );
  return [
    () => socket().join(room()),
    () => socket().join([room(), room()]),
    () => socket().leave(room()),
    (n) => socket().emit("direct", payload(n)),
    (n) => io.to(socket().id).emit("by id", payload(n)),
    (n) => io.to(room()).emit("room", payload(n)),
    (n) => io.to(pick(rooms.slice(3))).emit("history", payload(n)),
    (n) => io.to(room()).except(socket().id).emit("others", payload(n)),
    (n) => io.to(room()).except(room()).emit("except", payload(n)),
    (n) => io.to([room(), room()]).emit("rooms", payload(n)),
    (n) => io.emit("all", payload(n)),
    () => io.in(room()).socketsJoin(room()),
    () => io.in(room()).except(room()).socketsLeave(room()),
    (n) => collect(io.to(room()), n),
    (n) => requests.shift()?.(n),
  ];
}

/** Connects the clients with these indexes. Each sends requests whose acks the sequence sends later. */
function connectClients(indexes, nodes) {
  return Promise.all(
    indexes.map(async (index) => {
      const transports = index % 4 === 3 ? ["polling"] : ["websocket"];
      const client = await connect(nodes[index % nodes.length], { transports, auth: { index } });
      client.on("question", (_n, reply) => reply(index));
      for (let n = 0; n < 4; n++) client.emit("request", (value) => client.events.push(["ack", value]));
      await client.emitWithAck("ready");
      return client;
    }),
  );
}

function application(io) {
  io.on("connection", (socket) => {
    socket.requests = [];
    socket.on("request", (reply) => socket.requests.push(reply)).on("ready", (reply) => reply());
  });
}

/** Runs a sequence, and returns each client's events and the results of the broadcasts with acks. */
async function transcript(seed, io, clients, requesters) {
  const index = (socket) => socket.handshake.auth.index;
  const sockets = (await io.timeout(20_000).fetchSockets()).sort((a, b) => index(a) - index(b));
  assert.equal(sockets.length, CLIENTS);
  const requests = range(4).flatMap((n) => sockets.slice(0, requesters).map((socket) => socket.requests[n]));
  const [random, results] = [generator(seed), []];
  const choices = operations(random, seed, io, sockets, requests, results);
  for (let n = 0; n < OPERATIONS; n++) {
    choices[random(choices.length)](n);
    if (random(12) === 0) await nextTurn();
  }
  const rooms = (await io.timeout(20_000).fetchSockets()).sort((a, b) => index(a) - index(b)).map(roomsOf);
  const acks = await Promise.all(results);
  io.emit("end");
  io.disconnectSockets();
  await eventually(() => clients.every((client) => client.disconnected));
  return { events: clients.map((client) => client.events), acks, rooms };
}

const roomsOf = (socket) => [...new Set([...socket.rooms].filter((room) => room !== socket.id).map(String))].sort();

async function stockTranscript(seed, requesters) {
  const server = createServer();
  const io = new Server(server);
  application(io);
  const url = await listen(server);
  defer(() => io.close());
  const clients = await connectClients(range(CLIENTS), [{ url }]);
  return transcript(seed, io, clients, requesters);
}

describe("the order of a stock server", () => {
  const nodes = sharedNodes(3);

  for (const seed of SEEDS) {
    test(`one worker, seed ${seed}`, async () => {
      const { io, warnings } = await startWorker(nodes, application);
      const actual = await transcript(seed, io, await connectClients(range(CLIENTS), nodes), CLIENTS);
      assert.deepEqual(actual, await stockTranscript(seed, CLIENTS));
      assert.deepEqual(warnings, []);
    });

    test(`some clients on a second worker, seed ${seed}`, async () => {
      const first = await startWorker(nodes, application, { standby: true });
      const own = await connectClients(range(5), nodes);
      const second = await startWorker(nodes, application);
      await Promise.all([seeEachOther([first, second]), readyOnAllNodes(second)]);
      const others = await connectClients(range(CLIENTS - 5, 5), nodes);
      assert.equal(first.io.sockets.sockets.size, 5);
      const actual = await transcript(seed + 1000, first.io, [...own, ...others], 5);
      assert.deepEqual(actual, await stockTranscript(seed + 1000, 5));
    });
  }
});
