// The application of the benchmarks with stock clients: a stock server with a Redis adapter, or a worker.
// It replies to each command of its parent process. Every command but `broadcast` stops its broadcasts.

import { once } from "node:events";
import { createServer } from "node:http";
import { Session } from "node:inspector/promises";
import { pause } from "../../tests/support/wait.mjs";
import { now } from "../../tests/chaos/workers/clock.mjs";
import { ROOM, timeQueries } from "./presence.mjs";
import { createIo } from "./setup.mjs";

const PAYLOAD = "x".repeat(128);

const { server, backend, port, rooms } = JSON.parse(process.argv[2]);
const http = createServer();
const level = { recover: ["streams", "recover"].includes(server), resume: server === "resume" };
const { io, starling, close } = await createIo(http, { [backend.startsWith("redis:") ? "redis" : "starling"]: backend, ...level });
const report = { handled: [], broadcasts: [], connections: [], disconnects: [], sizes: undefined };
let timer;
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
  socket.on("sync", (ack) => ack());
  socket.on("disconnect", () => report.disconnects.push({ client, at: now() }));
});

if (!starling) await once(http.listen({ host: "127.0.0.1", port, backlog: 4096 }), "listening");

function broadcast() {
  const count = report.broadcasts.length;
  const [id, room] = [`${port} ${count}`, (port * 37 + count) % rooms];
  report.broadcasts.push({ id, room });
  io.to(`room:${room}`).emit("event", id, PAYLOAD);
}

/** Broadcasts to each of these users in turn, at a steady rate. Returns the number of broadcasts. */
async function notify({ users, perSecond, ms }) {
  const [start, total] = [now(), Math.round((perSecond * ms) / 1000)];
  for (let sent = 0; sent < total; await pause(1)) {
    const due = Math.min(total, (perSecond * (now() - start)) / 1000);
    for (; sent < due; sent += 1) io.to(`user-${users[sent % users.length]}`).emit("notice", PAYLOAD);
  }
  return total;
}

const commands = {
  broadcast: () => void (timer = setInterval(broadcast, 200)),
  quiet() {},
  greet: () => void io.emit("notice", PAYLOAD),
  joinUsers: () => io.sockets.sockets.forEach((socket) => socket.join(socket.data.user)),
  notify,
  close: async () => void (await close()),
  report: () => report,
  gather: () => io.sockets.sockets.forEach((socket) => socket.join(ROOM)),
  listen: () => void starling?.on("online", ({ user }) => online.add(user)),
  identify: () => io.sockets.sockets.forEach((socket) => starling?.identify(socket, socket.data.user, { name: "Ada Lovelace" })),
  online: () => online.size,
  async heap() {
    online.clear();
    // Unlike `gc()`, this also returns the free pages to the system, which V8 otherwise does some seconds later.
    const inspector = new Session();
    inspector.connect();
    await inspector.post("HeapProfiler.collectGarbage");
    inspector.disconnect();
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
