// A game server whose games live in memory. A move uses the processor for the given number of iterations.

const http = require("node:http").createServer();
const io = require("socket.io")(http);

io.on("connection", (socket) => {
  socket.on("join", ({ game }, ack) => {
    socket.leave(socket.data.game);
    socket.join(game);
    socket.data.game = game;
    ack(process.pid);
  });
  socket.on("move", ({ game, iterations }, ack) => {
    let score = 1;
    for (let count = 0; count < iterations; count++) score = (score * 31 + count) % 1_000_003;
    socket.to(game).emit("moved", score);
    ack();
  });
});
http.listen(process.env.PORT, "127.0.0.1");
