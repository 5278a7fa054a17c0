// An application that runs the steps that a client sends in the event `do`, or in `auth.steps` when it connects.

import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { Server } from "socket.io";

const server = createServer();
const io = new Server(server);
const starling = process.env.USES_HISTORY && (await (await import("../../../worker/js/dist/index.js")).useStarling(io));

const STEPS = {
  join: (socket, room) => void socket.join(room),
  leave: (socket, room) => void socket.leave(room),
  socketsJoin: (socket, room) => socket.nsp.in(socket.id).socketsJoin(room),
  closeRoom: (socket, room) => socket.nsp.socketsLeave(room),
  emit: (socket, event, value, to, except) => void socket.nsp.to(to ?? []).except(except ?? []).emit(event, value),
  direct: (socket, value) => void socket.emit("direct", value),
  others: (socket, event, value, to) => void socket.to(to ?? []).emit(event, value),
  volatile: (socket, event, value, to) => void socket.nsp.volatile.to(to).emit(event, value),
  local: (socket, event, value, to) => void socket.nsp.local.to(to).emit(event, value),
  withAck: (socket, event, value, to) => void socket.nsp.to(to).timeout(100).emit(event, value, () => {}),
  task: (socket, ms, steps) => void sleep(ms).then(() => run(socket, steps)),
  timer: (socket, ms, steps) => void setTimeout(() => run(socket, steps), ms),
  large: (socket, to, event = "large") => void (to === socket.id ? socket : socket.nsp.to(to)).emit(event, "x".repeat(1_200_000)),
  sleep: (_, ms) => sleep(ms),
  disconnect: (socket) => void socket.disconnect(),
  auth: (socket) => socket.handshake.auth,
  joinHistory: (socket, room, last) => starling.join(socket, room, { last }),
  read: async (_, room, last) => ({ trimmed: (await starling.history(room, { last })).trimmed }),
};

async function run(socket, steps) {
  let result;
  for (const [name, ...args] of steps) result = await STEPS[name](socket, ...args);
  return result;
}

for (const namespace of ["/", "/other"]) {
  io.of(namespace).on("connection", async (socket) => {
    socket.on("do", async (steps, ack) => {
      const result = await run(socket, steps);
      ack?.(result);
    });
    await run(socket, socket.handshake.auth.steps ?? []);
  });
}

server.listen(process.env.PORT);
