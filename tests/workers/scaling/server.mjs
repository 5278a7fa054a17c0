// An ordinary application with a limited capacity that uses no CPU: `work` blocks the process for the requested time.
// server.py is the Python version. With REDIS_URL it has the Redis adapter, and FAREWELL selects what it does on
// SIGTERM.

import { createServer } from "node:http";
import { hostname } from "node:os";
import { Server } from "socket.io";

const { REDIS_URL, FAREWELL, PING_TIMEOUT_MS = 20_000 } = process.env;
const NEWS_MS = 1000;
const cell = new Int32Array(new SharedArrayBuffer(4));
let excessMs = 0;

/** Blocks the process. If a busy machine wakes it late, the next block is shorter by that much. @param {number} ms */
function block(ms) {
  const end = performance.now() + ms - excessMs;
  Atomics.wait(cell, 0, 0, Math.max(0, ms - excessMs));
  excessMs = performance.now() - end;
}

const server = createServer((_, response) => response.end("page"));
const io = new Server(server, { pingTimeout: Number(PING_TIMEOUT_MS) });

if (REDIS_URL) {
  const [{ createAdapter }, { createClient }] = await Promise.all([import("@socket.io/redis-adapter"), import("redis")]);
  const connect = () => createClient({ url: REDIS_URL }).connect();
  io.adapter(createAdapter(await connect(), await connect()));
}

io.on("connection", (socket) => {
  socket.emit("replica", hostname());
  socket.on("work", (/** @type {number} */ ms, /** @type {string} */ _padding, /** @type {() => void} */ ack) => {
    block(ms);
    ack();
  });
  socket.on("sign all out", () => io.disconnectSockets());
});

let number = 0;
setInterval(() => io.emit("news", hostname(), ++number), NEWS_MS);

if (FAREWELL) {
  process.on("SIGTERM", async () => {
    io.emit("farewell");
    io.in("banned").disconnectSockets();
    if (FAREWELL === "all") io.disconnectSockets(true);
    else for (const socket of await io.fetchSockets()) socket.disconnect(true);
    await io.close(() => process.exit(0));
  });
  io.on("connection", (socket) => socket.handshake.auth.isBanned && socket.join("banned"));
}

server.listen(8080);
