// The application of the instance trials, with the events that only the tests of carried links need.

import { io } from "../../instances/server.mjs";

const deliver = (room, kind, id) => io.local.to(room).emit("event", kind, id);

io.on("relayed", deliver);
io.on("connection", (socket) => {
  socket.on("pid", (_room, ack) => ack(process.pid));
  socket.on("relay", (room, kind, id, ack) => {
    io.serverSideEmit("relayed", room, kind, id);
    deliver(room, kind, id);
    ack();
  });
  socket.on("enrol", (users, room, ack) => {
    for (const user of users) io.in(user).socketsJoin(room);
    ack();
  });
  socket.on("exit", (room, kind, id, ack) => {
    io.to(room).emit("event", kind, id);
    ack();
    process.exit(1);
  });
});
