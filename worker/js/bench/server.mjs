// The application that `cargo xtask bench --workers` measures: a stock server, or a worker if `--starling` is given.

import { createServer } from "node:http";
import { parseArgs } from "node:util";
import { Server } from "socket.io";

const options = { listen: { type: "string" }, starling: { type: "string" }, resume: { type: "boolean" } };
const { listen, starling, resume } = parseArgs({ options }).values;
const http = createServer();
const io = new Server(http);
if (starling) {
  // Imported here, so that the stock server's memory does not include the package.
  const { useStarling } = await import("../dist/index.js");
  await useStarling(io, { url: starling, resume });
}

io.on("connection", (socket) => {
  socket.on("join", (room, ack) => {
    socket.join(room);
    ack();
  });
  socket.on("publish", (room, payload) => io.to(room).emit("m", payload));
  // A request with an ack and no broadcast. `loadtest` sends these two events when it times acks.
  socket.on("room:join", (_request, ack) => ack({ ok: true }));
  socket.on("room:publish", (_request, ack) => {
    socket.data.requests = (socket.data.requests ?? 0) + 1;
    ack({ ok: true });
  });
});

const { hostname, port } = new URL(`http://${listen}`);
http.listen({ host: hostname, port: Number(port), backlog: 4096 });
