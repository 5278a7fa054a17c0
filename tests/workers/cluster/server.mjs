// An application that knows nothing of its cluster.

import { fork } from "node:child_process";
import { createServer } from "node:http";
import { Server } from "socket.io";

const server = createServer((request, response) => response.end(JSON.stringify(process.env)));
const io = new Server(server);
io.on("connection", (socket) => {
  socket.on("text", (text) => io.emit("text", text));
  socket.on("job", (text) => fork("job.mjs", [text]));
});
server.listen(8080);
