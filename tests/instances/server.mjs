// An ordinary Socket.IO application with no line for Starling. tests/support/load has its users, and server.py is its
// twin. VERSION is a number, or the name of a defect. With REDIS_URL it has the Redis adapter. ON_SIGTERM is
// `close` or `exit` if it has a signal handler.

import { createServer } from "node:http";
import { hostname } from "node:os";
import { Server } from "socket.io";

const { VERSION = "1", REDIS_URL, ON_SIGTERM } = process.env;
/** Long enough for requests to be open whenever a process stops. */
const PAGE_MS = 100;
/** Long enough for events to arrive while a process saves its state synchronously. */
const SAVE_MS = 300;

if (VERSION === "crashing") throw new Error("this version crashes");

const server = createServer(({ method, url }, response) => {
  const [, room, id] = url.split("/");
  if (method === "POST") io.to(room).emit("event", "page", Number(id));
  setTimeout(() => response.end(VERSION), PAGE_MS);
});
export const io = new Server(server);

if (REDIS_URL) {
  const [{ createAdapter }, { createClient }] = await Promise.all([import("@socket.io/redis-adapter"), import("redis")]);
  const connect = () => createClient({ url: REDIS_URL }).connect();
  io.adapter(createAdapter(await connect(), await connect()));
}

io.on("connection", (socket) => {
  socket.join(socket.handshake.auth.rooms);
  socket.emit("welcome", hostname());
  socket.on("request", (room, kind, id, ack) => {
    (room ? io.to(room) : socket).emit("event", kind, id);
    ack();
  });
  socket.on("padded", (room, kind, id, size, ack) => {
    io.to(room).emit("event", kind, id, "x".repeat(size));
    ack();
  });
});

if (ON_SIGTERM) {
  process.once("SIGTERM", () => {
    console.log(`stopping with ${io.sockets.sockets.size} sockets`);
    if (ON_SIGTERM === "close") return void io.close(() => setTimeout(process.exit, PAGE_MS));
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, SAVE_MS);
    process.exit();
  });
}

console.log(`application started at ${Date.now()}`);
if (VERSION === "hanging") setInterval(() => {}, 1000);
else server.listen(VERSION === "misplaced" ? 8081 : 8080);
