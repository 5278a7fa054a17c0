// An application that confirms each message with its number, and counts it only after that emit.

import { Server } from "socket.io";

new Server(8080).on("connection", (socket) => {
  socket.on("say", (text) => {
    const count = (socket.data.count ?? 0) + 1;
    socket.emit("sent", count, text);
    socket.data.count = count;
  });
});
