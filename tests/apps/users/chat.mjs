// Two users of a chat room with socket.io-client. As is usual, each joins the room again on `connect`.

import assert from "node:assert/strict";
import { assertNoRepeats, unique, watch } from "./common.mjs";

/** How many messages a user sends while disconnected. A stock Python server refuses a request with more than 16 packets. */
const BUFFERED_MAX = 3;

/**
 * @param {(name?: string) => import("socket.io-client").Socket | Promise<import("socket.io-client").Socket>} connect
 *   Connects a user, or without a name a client that has no credentials.
 * @param {import("./common.mjs").Eventually} eventually
 * @returns {Promise<import("./common.mjs").Users>}
 */
export async function chat(connect, eventually) {
  const [room, users] = [unique(), []];
  for (const name of ["alice", "bob"]) {
    const socket = await connect(name);
    const user = { name, socket, connection: watch(socket), shownName: undefined, seen: [] };
    socket.on("connect", () => socket.emit("join", room, (reply) => (user.shownName = reply)));
    socket.on("disconnect", () => (user.shownName = undefined));
    socket.on("message", (message) => user.seen.push(`${message.user}: ${message.text}`));
    users.push(user);
  }
  const send = ({ name, socket }) => {
    const text = unique();
    socket.emit("message", { room, text });
    return `${name}: ${text}`;
  };
  return {
    connections: users.map(({ connection }) => connection),
    act: () => users.filter(({ socket }) => socket.sendBuffer.length < BUFFERED_MAX).forEach(send),
    checks: {
      "each user is signed in": () => eventually(() => users.forEach(({ name, shownName }) => assert.equal(shownName, name))),
      async "each user's message reaches both"() {
        const lines = users.map(send);
        await eventually(() => assert.ok(users.every(({ seen }) => lines.every((line) => seen.includes(line))), "a message has not arrived"));
      },
      async "a client without credentials is refused"() {
        const guest = await connect();
        await eventually(() => assert.ok(!guest.active, guest.connected ? "it is connected" : "it has no reply")).finally(() => guest.close());
      },
      "no message shows twice": () => users.forEach(({ seen }) => assertNoRepeats(seen)),
    },
    close: () => users.forEach(({ socket }) => socket.close()),
  };
}
