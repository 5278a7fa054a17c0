// The application of `connects.mjs`. Any page request makes it collect its garbage.

import { createServer } from "node:http";
import { Session } from "node:inspector/promises";
import { createIo } from "../workers/setup.mjs";

const http = createServer(async (_request, response) => {
  // Unlike `gc()`, this also returns the free pages to the system, which V8 otherwise does some seconds later.
  const inspector = new Session();
  inspector.connect();
  await inspector.post("HeapProfiler.collectGarbage");
  inspector.disconnect();
  response.end();
});
const { io } = await createIo(http, { redis: process.env.ADAPTER_URL, recover: Boolean(process.env.OWN_RECOVERY) });

io.on("connection", (socket) => {
  socket.data = { user: `user-${socket.id}` };
  socket.on("join", (room, ack) => {
    socket.join(room);
    ack();
  });
});
http.listen({ port: Number(process.env.PORT), backlog: 4096 });
