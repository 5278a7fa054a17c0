// An application that makes the calls of a generated program. It uses Redis if REDIS_URL is set.
//
// A client in /control sends the operations. STARTUP has those that a new instance makes before any client connects.

import { existsSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { Server } from "socket.io";

/** @typedef {import("./generate.mjs").Operation} Operation */

const { PORT, REDIS_URL, STARTUP = "{}", SLOT, EMITTER, NAMESPACES } = process.env;
const TIMEOUT_MS = 30_000;
const STREAM_MS = 10;
const OBJECTS = { plain: { id: 1 }, twin: { id: 1 }, instance: new (class Game {})(), promise: Promise.resolve("a"), array: ["a"], bare: Object.create(null) };
const SPECIAL = {
  undefined: () => undefined,
  object: (name) => OBJECTS[name],
  named: (text) => ({ toString: () => text }),
  bytes: (hex) => Buffer.from(hex, "hex"),
  long: (length) => "x".repeat(length),
};

/** @param {any} value @returns {any} */
function revive(value) {
  if (typeof value !== "object" || value === null) return value;
  if (Array.isArray(value)) return value.map(revive);
  return value.$ ? SPECIAL[value.$](value.is) : Object.fromEntries(Object.entries(value).map(([key, item]) => [key, revive(item)]));
}

/** @param {Iterable<unknown>} rooms */
const labels = (rooms) => [...new Set(Array.from(rooms, (room) => JSON.stringify(room) ?? "undefined"))];

/**
 * Blocks the event loop, so that the process reads no input, until the test deletes the folder `gate`.
 * @param {string} gate
 */
function block(gate) {
  writeFileSync(`${gate}/blocked`, "");
  while (existsSync(gate)) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5);
}

const http = createServer();
const io = new Server(http);
const redis = [];
if (REDIS_URL) {
  const [{ Redis }, { createAdapter }] = await Promise.all([import("ioredis"), import("@socket.io/redis-adapter")]);
  redis.push(new Redis(REDIS_URL).setMaxListeners(0), new Redis(REDIS_URL).setMaxListeners(0));
  io.adapter(createAdapter(...redis, { requestsTimeout: TIMEOUT_MS }));
}
const control = io.of("/control");
let emitter;

async function createEmitter() {
  return REDIS_URL ? new (await import("@socket.io/redis-emitter")).Emitter(redis[0]) : new (await import(EMITTER)).Emitter();
}

/** The Redis adapter applies a bulk operation to its own sockets only when Redis has sent it back. */
async function throughRedis() {
  for (const client of redis) await client.ping();
}

/** @param {any} namespace that of the server or of an emitter @param {import("socket.io").Socket | undefined} socket @param {Operation} operation */
function select(namespace, socket, { to, except = [], fromSocket, local, volatile, compress = true }) {
  let operator = ((fromSocket && socket) || namespace).to(to.length === 1 ? to[0] : to).except(except).compress(compress);
  if (local) operator = operator.local;
  return volatile ? operator.volatile : operator;
}

/**
 * Repeats a join or a leave, which leaves the socket's rooms as they were. With `anew`, the opposite call comes first.
 * @param {Record<string, any>} context
 */
function needless({ socket, room, anew }) {
  const calls = socket?.rooms.has(room) ? ["leave", "join"] : ["join", "leave"];
  for (const call of calls.slice(anew ? 0 : 1)) socket?.[call](room);
}

/** @type {Record<string, (context: Record<string, any>) => unknown>} */
const CALLS = {
  emit: ({ selected, event, args }) => void selected.emit(event, ...args),
  emitWithAck: ({ selected, event, args }) => selected.timeout(TIMEOUT_MS).emitWithAck(event, ...args),
  reply: ({ socket, event, args, withAck }) => (withAck ? socket?.emitWithAck(event, ...args) : void socket?.emit(event, ...args)),
  join: ({ socket, rooms, awaited }) => (awaited ? socket?.join(rooms) : void socket?.join(rooms)),
  leave: ({ socket, room, awaited }) => (awaited ? socket?.leave(room) : void socket?.leave(room)),
  needless,
  disconnect: ({ socket, close }) => void socket?.disconnect(close),
  socketsJoin: ({ selected, rooms }) => selected.socketsJoin(rooms),
  socketsLeave: ({ selected, rooms }) => selected.socketsLeave(rooms),
  disconnectSockets: ({ selected, close }) => selected.disconnectSockets(close),
  fetchSockets: async ({ selected }) => (await selected.fetchSockets()).map(({ id, rooms, data }) => ({ id, rooms: labels(rooms), data })),
  serverSideEmit: ({ namespace }) => namespace.serverSideEmitWithAck("slot"),
};

/** @param {any} namespace @param {Operation[]} operations @param {string} [id] the socket whose handler makes the calls */
async function perform(namespace, operations, id) {
  const results = [];
  for (const operation of operations) {
    try {
      const socket = namespace.sockets?.get(id);
      const result = CALLS[operation.op]({ ...operation, namespace, socket, selected: operation.to && select(namespace, socket, operation) });
      results.push(result && (await result));
      if (REDIS_URL && /^sockets|^disconnectSockets/.test(operation.op)) await throughRedis();
    } catch (error) {
      results.push({ error: error.message });
    }
  }
  return results;
}

/** @param {{ of(name: string): any }} sender @param {number} number @param {string} [namespace] */
function barrier(sender, number, namespace = "/") {
  for (const name of [namespace, "/control"]) sender.of(name).emit("barrier", number);
}

for (const namespace of NAMESPACES.split(",").map((name) => io.of(name))) {
  namespace.on("slot", (reply) => reply(SLOT));
  namespace.use((socket, next) => {
    socket.data.slot = SLOT;
    socket.join(revive(socket.handshake.auth.rooms).slice(0, 1));
    next();
  });
  namespace.on("connection", (socket) => {
    socket.join(revive(socket.handshake.auth.rooms).slice(1));
    socket.on("rooms", (reply) => reply(labels(socket.rooms)));
    socket.on("disconnecting", (reason) => control.local.emit("left", socket.id, { reason, rooms: labels(socket.rooms) }));
  });
}

const { atBoot = [], atListening = [], stream = [] } = revive(JSON.parse(STARTUP));
/** The stream reuses this object, so an event that is encoded late has a wrong number. */
const item = { number: 0 };
let started, timer;

function emitItem() {
  item.number++;
  for (const room of stream) io.to(room).emit("stream", room, item);
}

control.on("connection", (socket) => {
  socket.on("slot", (reply) => reply(SLOT));
  socket.on("barrier", (number) => barrier(io, number));
  socket.on("act", async ({ namespace, id, operations, number, gate }, reply) => {
    if (gate) block(gate);
    reply(await perform(io.of(namespace), revive(operations), id));
    barrier(io, number, namespace);
  });
  socket.on("job", async ({ namespace, operations, number }, reply) => {
    const job = await (emitter ??= createEmitter());
    reply(await perform(job.of(namespace), revive(operations)));
    barrier(job, number, namespace);
  });
  socket.on("started", async ({ number }, reply) => {
    const results = await started;
    clearInterval(timer);
    reply({ results, items: item.number });
    barrier(io, number);
  });
});

await throughRedis();
const booted = await perform(io.sockets, atBoot);
http.listen(PORT, () => {
  started = perform(io.sockets, atListening).then((results) => {
    emitItem();
    if (stream.length > 0) timer = setInterval(emitItem, STREAM_MS);
    return [...booted, ...results];
  });
});
