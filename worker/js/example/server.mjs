// A chat with history and a member list. It is an ordinary Socket.IO application, except for the calls on `starling`.

import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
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

// With `resume`, the open tabs stay connected while this program restarts.
const starling = await useStarling(io, { url: STARLING_URL, key: STARLING_KEY, resume: true });

io.use((socket, next) => {
  const { name } = socket.handshake.auth;
  if (typeof name !== "string" || !/^[^\p{Cc}\p{Cs}]{1,40}$/u.test(name)) return next(new Error("a name is required"));
  socket.data.name = name;
  starling.identify(socket, name);
  next();
});

/** The names that this worker's clients have received last. */
let members = [];

io.on("connection", async (socket) => {
  socket.on("message", (text) => {
    if (typeof text === "string") io.to(ROOM).emit("message", { name: socket.data.name, text: text.slice(0, 500) });
  });
  if (members.length > 0) socket.emit("members", members);
  await starling.join(socket, ROOM, { last: 50 });
});

/** Reads the list every second, because no handler runs for the sockets of a worker that has crashed. */
async function followMembers() {
  for (;;) {
    await sleep(1000, undefined, { ref: false });
    const page = await starling.presence(ROOM).catch((error) => console.error(error.message));
    const names = page?.users.map(({ user }) => user);
    if (!page?.complete || isDeepStrictEqual(names, members)) continue;
    // Each worker serves its own clients. A local event does not enter the room's history.
    io.local.to(ROOM).emit("members", (members = names));
  }
}
followMembers();

process.once("SIGINT", stop).once("SIGTERM", stop);
async function stop() {
  await starling.close({ window: 1000 });
  await io.close();
}

http.listen(Number(PORT), "127.0.0.1", () => console.log(`Open http://127.0.0.1:${PORT}`));
