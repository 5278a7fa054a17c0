// The calls that main.mjs times. Each function returns the mean time of one call in microseconds.

import { once } from "node:events";

/**
 * @typedef {import("socket.io-client").Socket} Socket
 * @typedef {object} Side
 * @property {Socket} client A client of the first instance, whose application makes the calls.
 * @property {Record<Room, Socket[]>} members
 * @property {(kind: string) => Promise<number>} [emit] Makes the Python job emit `CALLS` events.
 * @typedef {keyof typeof SIZES} Room
 * @typedef {Record<string, (side: Side) => Promise<number>>} Calls
 */

export const [CALLS, EVENTS] = [1000, 50];
export const MESSAGE = { user: "ann", text: "x".repeat(100) };
/** The number of members of each room. They are spread over the instances. */
export const SIZES = { small: 9, large: 600 };
/** The rooms whose history is read. There are enough of them for each instance to own some. */
export const STORED = Array.from({ length: 30 }, (_, number) => `chat:${number}`);
const DOCUMENT = Array.from({ length: 1600 }, (_, id) => ({ id, ...MESSAGE }));
const FILE = Buffer.alloc(500_000, 7);

/** The application times the calls. @param {string} name @param {number} count @param {unknown[]} args */
const timed = (name, count, ...args) => (/** @type {Side} */ { client }) => client.emitWithAck(name, count, ...args);

/** The application requests an ack from a client of the second instance. @param {number} count @param {unknown} payload */
const askRemote = (count, payload) => (/** @type {Side} */ { client, members }) => client.emitWithAck("ask", count, members.small[1].id, payload);

/**
 * For calls that return at once. The time ends when all members of the room have the event that follows the calls.
 * @param {string} name @param {number} count @param {Room} room @param {unknown} [payload]
 */
const delivered = (name, count, room, payload) => async (/** @type {Side} */ { client, members }) => {
  const [start, done] = [performance.now(), members[room].map((member) => once(member, "done"))];
  client.emit(name, count, room, payload);
  await Promise.all(done);
  return ((performance.now() - start) * 1000) / count;
};

/** @type {Calls} */
const BOTH = {
  "Joining a room": timed("join", CALLS),
  "An ack from a client of another instance": askRemote(300, MESSAGE),
  "The same with 200 kB of JSON": askRemote(10, DOCUMENT),
  "The same with 500 kB of bytes": askRemote(10, FILE),
  "A burst to 9 clients": delivered("burst", CALLS, "small", MESSAGE),
  "A burst to 600 clients": delivered("burst", 30, "large", MESSAGE),
  "A burst of 200 kB each to 9 clients": delivered("burst", 4, "small", DOCUMENT),
};

/** @type {Record<string, Calls>} by language */
export const CALLS_OF = {
  node: {
    ...BOTH,
    "`fetchSockets` of 9": timed("fetch", 300, "small", SIZES.small),
    "`fetchSockets` of 600": timed("fetch", 20, "large", SIZES.large),
    "Acks from 9 clients": timed("survey", 200, "small", SIZES.small),
    "Acks from 600 clients": timed("survey", 5, "large", SIZES.large),
    "`serverSideEmitWithAck`": timed("servers", 300, MESSAGE),
    "`serverSideEmitWithAck` with 200 kB": timed("servers", 10, DOCUMENT),
    "`socketsJoin` and `socketsLeave` of 9": delivered("regroup", 500, "small"),
    "`socketsJoin` and `socketsLeave` of 600": delivered("regroup", 30, "large"),
    "The emitter, to 9 clients": delivered("emitter", CALLS, "small", MESSAGE),
    [`Reading ${EVENTS} stored events`]: timed("read", CALLS, STORED, EVENTS),
  },
  python: {
    ...BOTH,
    "The emitter": ({ emit }) => emit("single"),
    "The emitter in a batch, beside single stock calls": ({ emit }) => emit("batch"),
  },
};
