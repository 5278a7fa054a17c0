// Loopback ports for the processes under test.
//
// Test processes run at the same time, and a node needs its ports again when it restarts. Each test process therefore
// reserves blocks of ports by listening on the first port of a block until it exits. `tests/support/ports.py` and
// `chaos/src/ports.rs` reserve the same blocks.

import { randomInt } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { createServer } from "node:net";

// The blocks end below 32,768, where the system starts to assign ports to outgoing connections.
const [FIRST_PORT, BLOCK_SIZE, BLOCKS] = [10_000, 100, 227];

/** The reserved ports that have not been returned yet. */
const unused = [];

/** Whether the socket could bind its port. */
async function bound(socket) {
  try {
    await once(socket, "listening");
    return true;
  } catch (error) {
    if (error.code === "EADDRINUSE") return false;
    throw error;
  }
}

/** Whether no other program uses this port, for TCP or UDP. */
async function isFree(port) {
  for (const open of [() => createServer().listen(port, "127.0.0.1"), () => createSocket("udp4").bind(port, "127.0.0.1")]) {
    const socket = open();
    const free = await bound(socket);
    await new Promise((closed) => socket.close(closed));
    if (!free) return false;
  }
  return true;
}

/** Reserves a block and returns its 99 consecutive free ports. */
export async function reserveBlock() {
  for (let attempt = 0; attempt < 10 * BLOCKS; attempt += 1) {
    const first = FIRST_PORT + BLOCK_SIZE * randomInt(BLOCKS);
    if (!(await bound(createServer().listen(first, "127.0.0.1").unref()))) continue;
    const ports = Array.from({ length: BLOCK_SIZE - 1 }, (_, index) => first + 1 + index);
    if ((await Promise.all(ports.map(isFree))).every(Boolean)) return ports;
  }
  throw new Error("no block of ports is free");
}

/** A free port that no other test receives. */
export async function freePort() {
  while (unused.length === 0) unused.push(...(await reserveBlock()));
  return unused.shift();
}

/** Starts a server of this process on any loopback port, and returns its URL. */
export async function listen(server, scheme = "http") {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return `${scheme}://127.0.0.1:${server.address().port}`;
}
