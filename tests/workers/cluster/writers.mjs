// An application that replies to each `say` event with the socket's message count. It stores the new count in
// `socket.data` only after it has emitted the reply.

import { Server } from "socket.io";

new Server(8080).on("connection", (socket) => {
  socket.on("say", (text) => {
    const count = (socket.data.count ?? 0) + 1;
    socket.emit("sent", count, text);
    socket.data.count = count;
  });
});
