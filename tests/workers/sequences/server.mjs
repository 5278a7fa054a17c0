// An ordinary application that records what its handlers receive in each session. `GET /<run>` returns the record of
// the session that connected with the query `run=<run>`.

import { createServer } from "node:http";
import { Server } from "socket.io";

const logs = new Map();
const server = createServer(({ url }, response) => response.end(JSON.stringify(logs.get(url.slice(1)) ?? [])));
const io = new Server(server);

io.of("/refused").use((_socket, next) => next(new Error("refused")));
io.of("/silent").use(() => {});
for (const namespace of ["/", "/a", "/kept", "/last"]) {
  io.of(namespace).on("connection", (socket) => {
    const { run } = socket.handshake.query;
    const record = (what) => logs.set(run, [...(logs.get(run) ?? []), `${namespace} ${what}`]);
    record("connect");
    socket.on("disconnect", (reason) => reason === "client namespace disconnect" && record("leave"));
    socket.on("note", (number, last) => {
      record(`note ${number}`);
      if (typeof last === "function") last(number);
    });
  });
}
server.listen(Number(process.env.PORT), "127.0.0.1");
