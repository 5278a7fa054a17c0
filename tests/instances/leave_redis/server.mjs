// A chat with no line for Starling. Without REDIS_URL it is the release whose adapter was deleted.

import { createServer } from "node:http";
import { createAdapter } from "@socket.io/redis-adapter";
import { createClient } from "redis";
import { Server } from "socket.io";

/** Long enough for requests to be open whenever a process stops. */
const PAGE_MS = 100;

const server = createServer(({ method, url }, response) => {
  if (method === "POST") io.to("lobby").emit("event", url.slice(1), 0);
  setTimeout(() => response.end("page"), PAGE_MS);
});
const io = new Server(server);

if (process.env.REDIS_URL) {
  const connect = () => createClient({ url: process.env.REDIS_URL }).connect();
  io.adapter(createAdapter(await connect(), await connect()));
}

io.on("connection", (socket) => {
  socket.join("lobby");
  socket.on("say", (source, n, ack) => {
    io.to("lobby").emit("event", source, n);
    ack();
  });
});

process.once("SIGTERM", () => io.close(() => setTimeout(process.exit, PAGE_MS)));
server.listen(8080);
