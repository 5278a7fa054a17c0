// An application in which any client can change the session of another.

import { setTimeout as sleep } from "node:timers/promises";
import { Server } from "socket.io";

/** A payload that exceeds the bytes per second that a worker copies to a session's backup node. */
const TICK = "x".repeat(70_000);
const io = new Server(8080);
const socketOf = (id) => io.sockets.sockets.get(id);
const actions = {
  keep(id, cart) {
    socketOf(id).join("private");
    socketOf(id).data.cart = cart;
  },
  show: (id) => [socketOf(id).rooms.has("private"), socketOf(id).data.cart ?? null],
  leave: (id) => void socketOf(id).leave("private"),
  send: (id, text) => socketOf(id).emit("text", text),
  broadcast: (text) => io.to("private").emit("text", text),
  stream(id) {
    socketOf(id).emit("tick", TICK);
    setInterval(() => socketOf(id)?.emit("tick", TICK), 200);
  },
  /** Lets a second of this process's own time pass, and some more for the nodes. */
  async rest() {
    for (let step = 0; step < 15; step++) await sleep(100);
  },
};
io.on("connection", (socket) => socket.on("do", async (name, args, reply) => reply(await actions[name](...args))));
