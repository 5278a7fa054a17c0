// A chat with history for late joiners. It is an ordinary Socket.IO application, except for the calls on `starling`.

import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { Server } from "socket.io";
import { useStarling } from "starling-worker";

const {
  PORT = "8080",
  STARLING_URL = "http://127.0.0.1:3001",
  STARLING_CLIENT_URL = "http://127.0.0.1:3000",
  STARLING_KEY,
} = process.env;
const ROOM = "chat:lobby";

const page = readFileSync(new URL("index.html", import.meta.url), "utf8").replace("{{url}}", STARLING_CLIENT_URL);
const http = createServer((_request, response) =>
  response.setHeader("content-type", "text/html; charset=utf-8").end(page),
);
const io = new Server(http);

io.use((socket, next) => {
  const { name } = socket.handshake.auth;
  if (typeof name !== "string" || name.length === 0 || name.length > 40) return next(new Error("a name is required"));
  socket.data.name = name;
  next();
});

// With `resume`, the open tabs stay connected while this program restarts.
const starling = await useStarling(io, { url: STARLING_URL, key: STARLING_KEY, resume: true });

io.on("connection", async (socket) => {
  socket.on("message", (text) => {
    if (typeof text === "string") io.to(ROOM).emit("message", { name: socket.data.name, text: text.slice(0, 500) });
  });
  // With that reason the socket only moves to another worker.
  socket.on("disconnect", (reason) => reason === "server shutting down" || announceUsers());
  await starling.join(socket, ROOM, { last: 50 });
  await announceUsers();
});

/** Sends the names of all workers' users. The event goes to the namespace, so it does not enter the room's history. */
async function announceUsers() {
  try {
    io.emit("users", (await io.fetchSockets()).map((socket) => socket.data.name).sort());
  } catch (error) {
    console.error(`cannot list the users: ${error.message}`);
  }
}

process.once("SIGINT", stop).once("SIGTERM", stop);
async function stop() {
  await starling.close({ window: 1000 });
  await io.close();
}

http.listen(Number(PORT), "127.0.0.1", () => console.log(`Open http://127.0.0.1:${PORT}`));
