// The application of memory.mjs. It holds a cache, and broadcasts to the rooms that a client names.

import { createServer } from "node:http";
import { Server } from "socket.io";

const cache = Buffer.alloc(Number(process.env.CACHE_MEGABYTES) * 2 ** 20, 1);
const server = createServer((_, response) => response.end(String(cache.length)));
const io = new Server(server);
const TEXT = "x".repeat(100);

io.on("connection", (socket) => {
  socket.join(socket.handshake.auth.room);
  socket.on("send", (/** @type {string[]} */ rooms, /** @type {number[]} */ steps, /** @type {() => void} */ ack) => {
    for (const room of rooms) for (const step of steps) io.to(room).emit("step", { step, text: TEXT });
    ack();
  });
});

server.listen(process.env.PORT);
