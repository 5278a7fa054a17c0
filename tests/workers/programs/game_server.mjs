// A server whose games live in its memory. Clients name a table, which opens at their first join, or have a game created,
// which gets a PIN. `state`, `crash` and `forget` serve the comparison.

import { randomUUID } from "node:crypto";
import { createServer } from "node:http";
import { Server } from "socket.io";

/**
 * @typedef {import("socket.io").Socket} Socket
 * @typedef {{ title: string, players: string[], log: string[] }} Game
 */

const PROCESS = randomUUID();
/** @type {Map<string, Game>} */
const games = new Map();

const http = createServer((request, response) => {
  response.end(JSON.stringify(games.get(request.url.replace("/games/", ""))?.log ?? null));
});
const io = new Server(http);

/** @param {Socket} socket */
function leave(socket) {
  const { game: key, user } = socket.data;
  const game = games.get(key);
  if (!game) return;
  delete socket.data.game;
  game.players = game.players.filter((player) => player !== user);
  void socket.leave(key);
  io.to(key).emit("left", game.title, user);
}

/** @param {Socket} socket @param {string} key */
function enter(socket, key) {
  const game = games.get(key);
  socket.data.game = key;
  game.players.push(socket.data.user);
  void socket.join(key);
  io.to(key).emit("joined", game.title, socket.data.user);
}

io.use((socket, next) => {
  socket.data.user = socket.handshake.auth.user;
  next();
});

io.on("connection", (socket) => {
  socket.on("rename", (nick, reply) => {
    socket.data.nick = nick;
    reply({});
  });
  socket.on("create", ({ title, by }, reply) => {
    const pin = randomUUID();
    games.set(pin, { title, players: [], log: [] });
    if (by === "emit") socket.emit("created", { title, pin });
    leave(socket);
    enter(socket, pin);
    if (by === "broadcast") io.to(pin).emit("created", { title, pin });
    reply({ title, process: PROCESS, pin: by === "ack" ? pin : undefined });
  });
  socket.on("join", ({ game: key }, reply) => {
    leave(socket);
    if (key.startsWith("table") && !games.has(key)) games.set(key, { title: key, players: [], log: [] });
    if (!games.has(key)) return reply({});
    enter(socket, key);
    reply({ title: games.get(key).title, log: games.get(key).log, process: PROCESS });
  });
  socket.on("play", (card, reply) => {
    const game = games.get(socket.data.game);
    if (!game) return reply({});
    game.log.push(`${socket.data.nick ?? socket.data.user} ${card}`);
    io.to(socket.data.game).emit("played", game.title, game.log.at(-1));
    reply({ turn: game.log.length });
  });
  socket.on("leave", (_, reply) => {
    leave(socket);
    reply({});
  });
  socket.on("disconnect", () => leave(socket));

  socket.on("state", (_, reply) => {
    const game = games.get(socket.data.game);
    const rooms = socket.rooms.size - 1;
    reply({ title: game?.title, players: game?.players.toSorted(), log: game?.log, nick: socket.data.nick, rooms, process: PROCESS });
  });
  socket.on("crash", () => process.kill(process.pid, "SIGKILL"));
  socket.on("forget", (titles, reply) => {
    for (const [key, { title }] of games) if (titles.includes(title)) games.delete(key);
    reply({});
  });
});

http.listen(process.env.PORT);
