// An application whose clients can run each kind of query.

import { createServer } from "node:http";
import { Server } from "socket.io";

const server = createServer();
const io = new Server(server, JSON.parse(process.env.OPTIONS));
io.on("call", (reply) => reply());
io.on("connection", (socket) => {
  socket.on("count", async (reply) => {
    const queries = [io.fetchSockets(), io.serverSideEmitWithAck("call"), io.timeout(25_000).emitWithAck("question")];
    reply(await Promise.all(queries.map((query) => query.then(({ length }) => length, ({ message }) => message))));
  });
});
server.listen(8080);
