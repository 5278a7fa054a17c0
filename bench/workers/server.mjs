// The application that the load generator drives: a stock server, or a worker if `--starling` is given.

import { createServer } from "node:http";
import { parseArgs } from "node:util";
import { createIo } from "./setup.mjs";

const [text, flag] = [{ type: "string" }, { type: "boolean" }];
const { listen, ...settings } = parseArgs({ options: { listen: text, redis: text, starling: text, recover: flag } }).values;
const http = createServer();
const { io } = await createIo(http, settings);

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
