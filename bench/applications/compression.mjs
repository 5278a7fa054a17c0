// The memory of a server whose default clients use permessage-deflate, as JSON for `cargo xtask bench`.
//
//   node compression.mjs compression stock|start CLIENTS
//
// docs/benchmarks.md defines the results. It needs root for its private network, and the variable STARLING_BIN.

import assert from "node:assert/strict";
import { randomInt, randomUUID } from "node:crypto";
import { once } from "node:events";
import { Crowd } from "../../tests/support/load/crowd.mjs";
import { isolate } from "../../tests/support/machines.mjs";
import { sum } from "../../tests/support/report.mjs";
import { pause } from "../../tests/support/wait.mjs";
import { smallestServer, withDeployments } from "./deployment.mjs";

const ARRIVALS = 500;
const MESSAGES = 3;
/** The size of a message. It exceeds the compression threshold of the server and of the client, which is 1,024. */
const BYTES = 2048;
const EXCHANGING_AT_ONCE = 20;
const [SETTLE_MS, WAIT_MS] = [2000, 30_000];
const MIB = 2 ** 20;

/** Varying records, because a repeated character would compress far better than real data. */
function newText() {
  let text = "";
  while (text.length < BYTES) text += `id=${randomUUID()} user=user-${randomInt(10_000)} status=online score=${randomInt(1000)};`;
  return text.slice(0, BYTES);
}

/**
 * Sends messages to a room that has only this client. Returns the compression ratio of each direction: the bytes on
 * the wire divided by the bytes of text. It fails unless both directions are compressed.
 * @param {import("socket.io-client").Socket} socket
 */
async function exchange(socket) {
  const { extensions, _socket: connection } = socket.io.engine.transport.ws;
  assert.match(extensions, /permessage-deflate/, "the server must accept the client's offer");
  const [written, read] = [connection.bytesWritten, connection.bytesRead];
  for (let count = 0; count < MESSAGES; count++) {
    const text = newText();
    socket.emit("publish", socket.id, text);
    assert.deepEqual(await once(socket, "m", { signal: AbortSignal.timeout(WAIT_MS) }), [text]);
  }
  const [sent, received] = [connection.bytesWritten - written, connection.bytesRead - read].map((bytes) => bytes / (MESSAGES * BYTES));
  assert.ok(sent < 1 && received < 1, `a direction is not compressed: ${sent} of the text was sent, and ${received} received`);
  return { sent, received };
}

/** @param {import("./deployment.mjs").Deployment} deployment @param {number} size */
async function measure(deployment, size) {
  const idle = deployment.memory().total / MIB;
  const crowd = new Crowd(deployment.targets[0], size);
  assert.equal(await crowd.connect(ARRIVALS), size, "clients with a WebSocket");
  const [waiting, shares] = [crowd.members.values(), []];
  await Promise.all(Array.from({ length: EXCHANGING_AT_ONCE }, async () => {
    for (const { socket } of waiting) shares.push(await exchange(socket));
  }));
  await pause(SETTLE_MS);
  const { total, application } = deployment.memory();
  assert.ok(crowd.members.every(({ socket }) => socket.connected), "a client was disconnected");
  const [sent, received] = ["sent", "received"].map((direction) => (100 * sum(shares.map((share) => share[direction]))) / size);
  return { total: total / MIB, application: application / MIB, idle, sent, received };
}

await isolate();
const [, side, clients] = process.argv.slice(2);
await withDeployments([side], async ([deployment]) => {
  await deployment.startAlone((address) => [...smallestServer(address), "--compression"]);
  console.log(JSON.stringify(await measure(deployment, Number(clients))));
});
process.exit();
