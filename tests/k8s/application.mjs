// The application of the trials with workers, written as docs/how-to/workers.md advises. It runs in the image that
// xtask/src/k8s/application.rs writes. VERSION is a number, or the name of a defect.

import { createServer } from "node:http";
import { hostname } from "node:os";
import { Server } from "socket.io";
import { useStarling } from "starling-worker";

const { VERSION } = process.env;
/** Long enough for requests to be open whenever a process stops. */
const PAGE_MS = 100;

if (VERSION === "crashing") throw new Error("this version crashes");

const server = createServer(({ method, url }, response) => {
  const [, room, id] = url.split("/");
  if (method === "POST") io.to(room).emit("event", "page", Number(id));
  setTimeout(() => response.end(VERSION), PAGE_MS);
});
const io = new Server(server);
const ready = VERSION === "unready" ? new Promise(() => {}) : undefined;
const starling = await useStarling(io, { recover: true, ready });

io.on("connection", (socket) => {
  if (!socket.recovered) socket.join(socket.handshake.auth.rooms);
  socket.emit("welcome", hostname());
  socket.on("request", (room, kind, id, ack) => {
    socket.data.last = id;
    (room ? io.to(room) : socket).emit("event", kind, id);
    ack();
  });
  // It shows whether a lost event had reached its handler.
  socket.on("disconnect", (reason) => console.log(new Date().toISOString(), `${reason} after ${socket.data.last}`));
});

process.once("SIGTERM", async () => {
  await starling.close();
  await io.close();
  process.exit();
});

if (VERSION !== "pageless") server.listen(8080);
