// The application of main.mjs. With `REDIS_URL` it is a stock server that keeps each room's events in a Redis list.
// A request names the calls to make, and its ack is the mean time of one in microseconds.

import { createServer } from "node:http";
import { createRequire } from "node:module";
import { createAdapter } from "@socket.io/redis-adapter";
import { createClient } from "redis";

// The application and the worker package must load the same copy of socket.io.
const require = createRequire(new URL("../../worker/js/package.json", import.meta.url));
/** @type {typeof import("socket.io")} */
const { Server } = require("socket.io");

/** @typedef {{ append(room: string, message: object): Promise<unknown>, read(room: string, last: number): Promise<unknown[]> }} Store */

const http = createServer();
const io = new Server(http);

/** @param {string} url @returns {Promise<Store>} */
async function redisStore(url) {
  const [redis, subscriber] = await Promise.all([createClient({ url }).connect(), createClient({ url }).connect()]);
  io.adapter(createAdapter(redis, subscriber));
  // Decode each event of the Python job, as Python servers would, so that the stock side pays that cost too.
  await subscriber.subscribe("socketio", (text) => JSON.parse(text));
  return {
    append: (room, message) => redis.rPush(room, JSON.stringify(["message", message])),
    read: async (room, last) => (await redis.lRange(room, -last, -1)).map((text) => JSON.parse(text)),
  };
}

/** @returns {Promise<Store>} */
async function starlingStore() {
  const starling = await require("starling-worker").useStarling(io);
  return {
    append: (room, message) => starling.stored(() => io.to(room).emit("message", message)),
    read: async (room, last) => (await starling.history(room, { last })).events,
  };
}

/** @param {number} count @param {(number: number) => unknown} call */
async function microsOfEach(count, call) {
  const start = performance.now();
  for (let number = 0; number < count; number++) await call(number);
  return ((performance.now() - start) * 1000) / count;
}

const store = await (process.env.REDIS_URL ? redisStore(process.env.REDIS_URL) : starlingStore());

io.on("connection", (socket) => {
  socket.on("join", async (count, ack) => {
    const micros = await microsOfEach(count, (number) => socket.join(`room:${number}`));
    await Promise.all(Array.from({ length: count }, (_, number) => socket.leave(`room:${number}`)));
    ack(micros);
  });
  socket.on("append", async (rooms, count, message, ack) => {
    await Promise.all(rooms.map((/** @type {string} */ room) => microsOfEach(count, () => store.append(room, message))));
    ack();
  });
  socket.on("read", async (rooms, last, count, ack) => {
    const read = async (/** @type {number} */ number) => {
      const { length } = await store.read(rooms[number % rooms.length], last);
      if (length !== last) throw new Error(`a read has returned ${length} of ${last} events`);
    };
    ack(await microsOfEach(count, read));
  });
});

http.listen(Number(process.env.PORT));
