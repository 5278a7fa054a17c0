// The application of the benchmarks with stock clients: a stock server with a Redis adapter, or a worker.
// It replies to each command of its parent process. Every command but `broadcast` stops its broadcasts.

import { once } from "node:events";
import { createServer } from "node:http";
import { now } from "../../tests/chaos/workers/clock.mjs";
import { createIo } from "./setup.mjs";

const PAYLOAD = "x".repeat(128);

const { server, backend, port, rooms } = JSON.parse(process.argv[2]);
const http = createServer();
const { io, starling, close } = await createIo(http, { [backend.startsWith("redis:") ? "redis" : "starling"]: backend, resume: server === "resume" });
const report = { handled: [], broadcasts: [], connections: [], disconnects: [] };
let timer;

io.on("connection", (socket) => {
  const { client } = socket.handshake.auth;
  report.connections.push({ client, at: now() });
  if (!socket.recovered) {
    socket.join(`room:${client % rooms}`);
    socket.data = { user: `user-${client}`, requests: 0 };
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

const commands = {
  broadcast: () => void (timer = setInterval(broadcast, 200)),
  quiet() {},
  greet: () => void io.emit("notice", PAYLOAD),
  close: async () => void (await close()),
  report: () => report,
};

process.on("message", async (command) => {
  clearInterval(timer);
  process.send((await commands[command]()) ?? "done");
});
process.once("disconnect", () => process.exit(1));
process.send("ready");
