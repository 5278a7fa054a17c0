// One of the client processes of storm.mjs, with the arguments URL and USERS.
//
// It sends `connected` to its parent once all its users are connected. It sends the results when each user has lost its
// connection, and has reconnected or been refused.

import { once } from "node:events";
import { io } from "socket.io-client";
import { hasWebSocket } from "../tests/support/load/crowd.mjs";
import { until } from "../tests/support/wait.mjs";

const [url, users] = process.argv.slice(2);
const [BATCH, WAIT_MS] = [25, 90_000];

/** @type {import("socket.io-client").Socket[]} */
const clients = [];
while (clients.length < Number(users)) {
  const batch = Array.from({ length: Math.min(BATCH, Number(users) - clients.length) }, () => io(url, { forceNew: true }));
  await Promise.all(batch.map((client) => once(client, "hello")));
  await until(() => batch.every(hasWebSocket), WAIT_MS, () => "the users to upgrade");
  clients.push(...batch);
}
process.on("disconnect", () => process.exit());

/** @type {Map<import("socket.io-client").Socket, number>} the time of each reconnect, in Unix milliseconds */
const returns = new Map();
for (const client of clients) client.once("connect", () => returns.set(client, Date.now()));
process.send("connected");
await until(() => clients.every((client) => returns.has(client) || !client.active), 2 * WAIT_MS, () => "the users to return");
process.send({ refused: clients.length - returns.size, returns: [...returns.values()] });
