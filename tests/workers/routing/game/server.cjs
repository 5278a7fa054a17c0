// A game server whose games live in memory, and that knows nothing of Starling. Its twins are in Python.

const fs = require("node:fs");
const express = require("express");
const { WebSocketServer } = require("ws");

const app = express().use(express.json(), express.urlencoded());
const http = app.listen(process.env.PORT, "127.0.0.1");
const parser = process.env.PACKED ? require("socket.io-msgpack-parser") : undefined;
const io = require("socket.io")(http, { parser, destroyUpgrade: false });
const { pid } = process;
const games = new Map();
const view = (game) => ({ pid, moves: games.get(String(game)) ?? null });

app.post("/games", ({ body }, response) => games.set(body.id, []) && response.json({ id: body.id, pid }));
app.get("/games/:id", ({ params }, response) => response.json(view(params.id)));
app.get("/pid", (_, response) => response.json(pid));
app.post("/peek", ({ body }, response) => response.json(view(body.game)));

const plain = new WebSocketServer({ noServer: true });
http.on("upgrade", (request, ...rest) => {
  const game = /^\/games\/(.*)/.exec(request.url)?.[1];
  if (game) plain.handleUpgrade(request, ...rest, (socket) => socket.send(JSON.stringify(view(game))));
});

for (const namespace of [io, io.of("/other")]) {
  // A ticket is a file that the first use deletes.
  namespace.use(({ handshake: { auth } }, next) => {
    if (auth.ticket) fs.unlink(auth.ticket, (error) => next(error && new Error("used")));
    else next();
  });
  namespace.on("connection", (socket) => {
    const enter = (game) => {
      socket.data.game = String(game);
      socket.join(`game:${game}`);
      if (!games.has(String(game))) games.set(String(game), []);
    };
    const state = () => {
      const rooms = [...socket.rooms].filter((room) => room !== socket.id).sort();
      return { ...view(socket.data.game), game: socket.data.game ?? null, user: socket.data.user ?? null, rooms };
    };
    socket.on("state", (ack) => ack(state()));
    socket.on("watch", () => {});
    socket.on("signIn", (user, ack) => {
      socket.data.user = user;
      socket.join(`user:${user}`);
      ack();
    });
    socket.on("join", ({ game }, ack) => {
      enter(game);
      ack(state());
    });
    socket.on("guess", (pin, ack) => {
      if (games.has(pin)) enter(pin);
      ack(state());
    });
    socket.on("create", (pin) => {
      enter(pin);
      socket.emit("created", { pin });
    });
    socket.on("open", (pin, ack) => {
      enter(pin);
      ack(pin);
    });
    socket.on("reserve", (pin) => socket.emit("created", { pin }));
    socket.on("move", (move) => {
      games.get(socket.data.game).push(move);
      namespace.to(`game:${socket.data.game}`).emit("said", move);
    });
    socket.on("slow", (ack) => setTimeout(ack, 300, pid));
  });
}
