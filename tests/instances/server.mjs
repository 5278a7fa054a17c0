// An ordinary Socket.IO application with no line for Starling. tests/k8s/users.mjs has its users, and server.py is its
// twin. VERSION is a number, or the name of a defect.

import { createServer } from "node:http";
import { Server } from "socket.io";

const { VERSION = "1" } = process.env;
const ROOMS = ["lobby", "chat:lobby"];
/** Long enough for requests to be open whenever a process stops. */
const PAGE_MS = 100;

if (VERSION === "crashing") throw new Error("this version crashes");

const server = createServer(({ method, url }, response) => {
  const n = Number(url.slice(1));
  if (method === "POST") io.to(ROOMS[n % ROOMS.length]).emit("event", "page", n);
  setTimeout(() => response.end(VERSION), PAGE_MS);
});
const io = new Server(server);

io.on("connection", (socket) => {
  socket.join(ROOMS);
  socket.on("request", (n, client, ack) => {
    socket.emit("event", client, n);
    ack(n);
  });
});

console.log(`application started at ${Date.now()}`);
if (VERSION === "hanging") setInterval(() => {}, 1000);
else server.listen(VERSION === "misplaced" ? 8081 : 8080);
