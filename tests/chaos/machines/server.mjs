// The application of the trial. It has a line for Starling only as a separate worker. server.py is its twin.

import { createServer } from "node:http";
import { createRequire } from "node:module";

const { HOSTNAME, PORT, SETUP, STARLING_RECOVER } = process.env;
const REMINDER_MS = 1000;
// A worker and its package must load the same copy of socket.io.
const require = createRequire(new URL("../../../worker/js/package.json", import.meta.url));

const server = createServer((_request, response) => response.end());
const io = new (require("socket.io").Server)(server);

io.on("connection", async (socket) => {
  socket.on("request", (room, kind, id, ack) => {
    io.to(room).emit("event", kind, id);
    ack();
  });
  await socket.join(socket.handshake.auth.rooms);
  socket.emit("welcome", HOSTNAME);
});

// A machine that is cut off goes on broadcasting to its own users.
setInterval(() => io.to(`home:${HOSTNAME}`).emit("reminder"), REMINDER_MS);

console.log(`application ${process.pid} started at ${Date.now()}`);
if (SETUP === "separate") await require("starling-worker").useStarling(io, { recover: STARLING_RECOVER === "1" });
else server.listen(PORT);
