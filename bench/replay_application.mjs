// The unedited application of replay.mjs.

import { Server } from "socket.io";

const io = new Server(Number(process.env.PORT));

io.on("connection", (socket) => {
  socket.on("join", (room, ack) => {
    socket.leave(room);
    socket.join(room);
    ack();
  });
  socket.on("send", (room, event, ...args) => io.to(room).emit(event, ...args));
});
