// An unedited application with a page, a request and a chat.

const { createServer } = require("node:http");
const { Server } = require("socket.io");

const PAGE = Buffer.alloc(2000, "x");
const http = createServer((_request, response) => response.end(PAGE));
const io = new Server(http);

io.on("connection", (socket) => {
  const { room } = socket.handshake.auth;
  socket.join(room);
  socket.on("request", (ack) => ack(true));
  socket.on("message", (text, ack) => {
    io.to(room).emit("message", text);
    ack();
  });
});
http.listen(Number(process.env.PORT), "127.0.0.1");
