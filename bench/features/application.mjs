// The application of main.mjs. With `REDIS_URL` it is a stock server that keeps each room's events in a Redis list.
// A request names the calls to make. Its ack is the mean time of one in microseconds, or the event `done` follows them.

import { createServer } from "node:http";
import { createRequire } from "node:module";
import { createAdapter } from "@socket.io/redis-adapter";
import { Emitter } from "@socket.io/redis-emitter";
import { createClient } from "redis";

// The application and the worker package must load the same copy of socket.io.
const require = createRequire(new URL("../../worker/js/package.json", import.meta.url));
/** @type {typeof import("socket.io")} */
const { Server } = require("socket.io");

/**
 * @typedef {object} Backend The calls that differ between Redis and Starling.
 * @property {(room: string, message: object) => Promise<unknown>} append
 * @property {(room: string, last: number) => Promise<unknown[]>} read
 * @property {Pick<Emitter, "to">} emitter
 */

const TIMEOUT_MS = 30_000;

const http = createServer();
const io = new Server(http);

/** @param {string} url @returns {Promise<Backend>} */
async function redisBackend(url) {
  const [redis, subscriber] = await Promise.all([createClient({ url }).connect(), createClient({ url }).connect()]);
  io.adapter(createAdapter(redis, subscriber));
  return {
    append: (room, message) => redis.rPush(room, JSON.stringify(["message", message])),
    read: async (room, last) => (await redis.lRange(room, -last, -1)).map((text) => JSON.parse(text)),
    emitter: new Emitter(redis),
  };
}

/** @returns {Promise<Backend>} */
async function starlingBackend() {
  const starling = await require("starling-worker").useStarling(io);
  return {
    append: (room, message) => starling.stored(() => io.to(room).emit("message", message)),
    read: async (room, last) => (await starling.history(room, { last })).events,
    emitter: new (require("starling-worker/emitter").Emitter)(),
  };
}

/** @param {number} count @param {(number: number) => unknown} call */
async function microsOfEach(count, call) {
  const start = performance.now();
  for (let number = 0; number < count; number++) await call(number);
  return ((performance.now() - start) * 1000) / count;
}

/** @param {unknown[]} items @param {number} expected */
function checkLength({ length }, expected) {
  if (length !== expected) throw new Error(`a call has returned ${length} of ${expected} items`);
}

const backend = await (process.env.REDIS_URL ? redisBackend(process.env.REDIS_URL) : starlingBackend());

io.on("ask", (_, ack) => ack(true));
io.on("connection", (socket) => {
  socket.join(socket.handshake.auth.rooms);
  /** @param {string} name @param {(number: number, ...args: any[]) => unknown} call */
  const time = (name, call) =>
    socket.on(name, async (count, ...args) => args.pop()(await microsOfEach(count, (number) => call(number, ...args))));
  /** @param {string} name @param {Pick<Emitter, "to">} sender @param {(room: string, payload: unknown) => unknown} call */
  const repeat = (name, sender, call) =>
    socket.on(name, (count, room, payload) => {
      for (let number = 0; number < count; number++) call(room, payload);
      sender.to(room).emit("done");
    });

  time("ask", async (_, id, payload) => checkLength(await io.timeout(TIMEOUT_MS).to(id).emitWithAck("ask", payload), 1));
  time("survey", async (_, room, size) => checkLength(await io.timeout(TIMEOUT_MS).to(room).emitWithAck("ask", 0), size));
  time("fetch", async (_, room, size) => checkLength(await io.in(room).fetchSockets(), size));
  time("servers", (_, payload) => io.serverSideEmitWithAck("ask", payload));
  time("read", async (number, rooms, last) => checkLength(await backend.read(rooms[number % rooms.length], last), last));
  repeat("burst", io, (room, payload) => io.to(room).emit("item", payload));
  repeat("emitter", backend.emitter, (room, payload) => backend.emitter.to(room).emit("item", payload));
  repeat("regroup", io, (room) => {
    io.in(room).socketsJoin("group");
    io.in(room).socketsLeave("group");
  });
  socket.on("join", async (count, ack) => {
    const micros = await microsOfEach(count, (number) => socket.join(`room:${number}`));
    await Promise.all(Array.from({ length: count }, (_, number) => socket.leave(`room:${number}`)));
    ack(micros);
  });
  socket.on("append", async (rooms, count, message, ack) => {
    await Promise.all(rooms.map((/** @type {string} */ room) => microsOfEach(count, () => backend.append(room, message))));
    ack();
  });
});

http.listen(Number(process.env.PORT));
