// Socket.IO itself, on Node.js, with two handlers: `join(room)`, acked, and `publish(room, payload)`, which sends event `m` to the room.
// All defaults: the `ws` package, and the in-memory adapter unless there is a Redis to share rooms with others through.

import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { parseArgs } from "node:util";
import { Server } from "socket.io";

const text = { type: "string" };
const options = { listen: text, redis: text, cert: text, key: text, compression: { type: "boolean" } };
const { listen, redis, cert, key, compression } = parseArgs({ options }).values;
const [, host, port] = /^(.*):(\d+)$/.exec(listen);
const http = cert ? (await import("node:https")).createServer({ cert: readFileSync(cert), key: readFileSync(key) }) : createServer();
const io = new Server(http, compression ? { perMessageDeflate: { threshold: 1024 } } : {});
if (redis) {
  // Only then: what is loaded is measured.
  const { createAdapter } = await import("@socket.io/redis-adapter");
  const { createClient } = await import("redis");
  // A command that waits for more than five seconds would end this server, which then is late and no more.
  const speaks = createClient({ url: redis, commandOptions: { timeout: undefined } });
  const listens = speaks.duplicate();
  await Promise.all([speaks.connect(), listens.connect()]);
  io.adapter(createAdapter(speaks, listens));
}

io.on("connection", (socket) => {
  socket.on("join", (room, done) => {
    socket.join(room);
    done();
  });
  socket.on("publish", (room, payload) => io.to(room).emit("m", payload));
});

http.listen({ host, port: Number(port), backlog: 4096 }, () => console.log(`listening on ${listen}`));
