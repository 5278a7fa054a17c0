// The application of the deploy and memory benchmarks: a stock server with the Redis adapter, or a worker.
// It replies to each command of its parent process. Every command but `broadcast` stops its broadcasts.

import { once } from "node:events";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { now } from "../clock.mjs";

const require = createRequire(new URL("../../../../worker/js/", import.meta.url));
const { server, backend, port, rooms } = JSON.parse(process.argv[2]);
const http = createServer();
const io = new (require("socket.io").Server)(http);
const report = { handled: [], broadcasts: [], connections: [], disconnects: [], sizes: undefined };
let close, timer;

function sizesOf({ handshake: { url, headers, auth }, data }) {
  const handshake = [url, ...Object.entries(headers).flat()].join("").length;
  return { handshake, connect: `0${JSON.stringify(auth)}`.length, data: JSON.stringify(data).length };
}

io.on("connection", (socket) => {
  const { client } = socket.handshake.auth;
  report.connections.push({ client, at: now() });
  if (!socket.recovered) {
    socket.join(`room:${client % rooms}`);
    socket.data = { user: `user-${client}`, requests: 0 };
    report.sizes = sizesOf(socket);
  }
  socket.on("request", (id, ack) => {
    report.handled.push(id);
    socket.data.requests += 1;
    ack();
  });
  socket.on("disconnect", () => report.disconnects.push({ client, at: now() }));
});

if (server === "redis") {
  const [{ createClient }, { createAdapter }] = [await import("redis"), await import("@socket.io/redis-adapter")];
  const [publisher, subscriber] = await Promise.all([0, 1].map(() => createClient({ url: backend }).connect()));
  io.adapter(createAdapter(publisher, subscriber));
  await subscriber.ping();
  await once(http.listen({ host: "127.0.0.1", port, backlog: 4096 }), "listening");
  close = () => Promise.all([io.close(), publisher.ping()]);
} else {
  const starling = await require("starling-worker").useStarling(io, { url: backend, resume: server === "resume" });
  close = () => starling.close();
}

function broadcast() {
  const count = report.broadcasts.length;
  const [id, room] = [`${port} ${count}`, (port * 37 + count) % rooms];
  report.broadcasts.push({ id, room });
  io.to(`room:${room}`).emit("event", id, "x".repeat(128));
}

process.on("message", async (command) => {
  clearInterval(timer);
  if (command === "broadcast") timer = setInterval(broadcast, 200);
  if (command === "close") await close();
  process.send(command === "report" ? report : "done");
});
process.once("disconnect", () => process.exit(1));
process.send("ready");
