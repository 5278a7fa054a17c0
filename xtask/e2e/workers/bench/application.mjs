// The application of the benchmarks with stock clients: a stock server with a Redis adapter, or a worker.
// It replies to each command of its parent process. Every command but `broadcast` stops its broadcasts.

import { once } from "node:events";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { now } from "../clock.mjs";
import { ROOM, timeQueries } from "./presence.mjs";

const require = createRequire(new URL("../../../../worker/js/", import.meta.url));
const { server, backend, port, rooms } = JSON.parse(process.argv[2]);
const http = createServer();
const io = new (require("socket.io").Server)(http, server === "streams" ? { connectionStateRecovery: { skipMiddlewares: false } } : {});
const report = { handled: [], broadcasts: [], connections: [], disconnects: [], sizes: undefined };
let close, timer, starling;
const online = new Set();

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

if (backend.startsWith("redis:")) {
  const { createClient } = await import("redis");
  const { createAdapter } = await import(server === "streams" ? "@socket.io/redis-streams-adapter" : "@socket.io/redis-adapter");
  const [publisher, subscriber] = await Promise.all([0, 1].map(() => createClient({ url: backend }).connect()));
  io.adapter(server === "streams" ? createAdapter(publisher) : createAdapter(publisher, subscriber));
  await subscriber.ping();
  await once(http.listen({ host: "127.0.0.1", port, backlog: 4096 }), "listening");
  close = () => Promise.all([io.close(), publisher.ping()]);
} else {
  starling = await require("starling-worker").useStarling(io, { url: backend, resume: server === "resume", recover: server === "recover" });
  close = () => starling.close();
}

function broadcast() {
  const count = report.broadcasts.length;
  const [id, room] = [`${port} ${count}`, (port * 37 + count) % rooms];
  report.broadcasts.push({ id, room });
  io.to(`room:${room}`).emit("event", id, "x".repeat(128));
}

const commands = {
  broadcast: () => void (timer = setInterval(broadcast, 200)),
  quiet() {},
  close: async () => void (await close()),
  report: () => report,
  gather: () => io.sockets.sockets.forEach((socket) => socket.join(ROOM)),
  listen: () => void starling?.on("online", ({ user }) => online.add(user)),
  identify: () => io.sockets.sockets.forEach((socket) => starling?.identify(socket, socket.data.user, { name: "Ada Lovelace" })),
  online: () => online.size,
  heap() {
    online.clear();
    globalThis.gc();
    return process.memoryUsage().heapUsed;
  },
  time: (size) => timeQueries(io, starling, size),
};

process.on("message", async ([command, argument]) => {
  clearInterval(timer);
  process.send((await commands[command](argument)) ?? "done");
});
process.once("disconnect", () => process.exit(1));
process.send("ready");
