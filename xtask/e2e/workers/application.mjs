// The Node.js worker of the chaos trial. `application.py` is its counterpart.
//
// It writes each action to its journal before it performs it, without buffering, so the journal is complete after SIGKILL.
// `check/record.mjs` describes the entries. Commands arrive as lines on standard input, and each gets a line in reply.

import { openSync, writeSync } from "node:fs";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { now } from "./clock.mjs";

const { name, url, journal, groups, packages, closeWindow } = JSON.parse(process.argv[2]);
const require = createRequire(`${packages}/js/package.json`);
const { Server } = require("socket.io");
const { useStarling } = require("starling-worker");

const file = openSync(journal, "a");
const write = (type, fields) => writeSync(file, `${JSON.stringify({ type, source: name, at: now(), ...fields })}\n`);
let [counter, ticks, emitting, closing] = [0, 0, true, false];

const io = new Server({ connectionStateRecovery: { skipMiddlewares: false } });
// Other workers can send this as soon as the first link is open.
io.on("probe", (ack) => ack(name));
const starling = await useStarling(io, { url, name, resume: true, onWarning: ({ code, message }) => console.error(code, message) });

const authorized = new WeakSet();
io.use((socket, next) => {
  authorized.add(socket);
  next();
});
io.on("connection", async (socket) => {
  const { id, recovered } = socket;
  const { client, group } = socket.handshake.auth;
  write("connection", { client, id, recovered, last: socket.data.last, middleware: authorized.has(socket) });
  socket.on("request", (n, _client, ack) => {
    write("handled", { client, id, n });
    socket.data.last = n;
    setTimeout(ack, n % 2 ? 0 : 100, n);
  });
  if (group === null) return;
  if (!recovered) socket.join([`room:${group}`, `user:${client}`]);
  await starling.join(socket, `chat:${group}`, { last: 5 });
  socket.emit("joined");
});

function emit(target, to) {
  write("emit", { to, n: ++counter });
  target.emit("event", name, counter);
}

function requestAck(socket) {
  const expected = `${name}#${++counter}`;
  socket.timeout(10_000).emit("echo", expected, (error, value) => error || write("ack", { expected, value }));
}

async function call(method, run) {
  const n = ++counter;
  write("call", { method, n });
  write("returned", { n, error: await run().then(() => undefined, String) });
}

setInterval(() => {
  const sockets = [...io.sockets.sockets.values()];
  // A closing worker ends its links when its last socket has left.
  if (!emitting || (closing && sockets.length === 0)) return;
  const group = ++ticks % groups;
  for (const room of [`room:${group}`, `chat:${group}`]) emit(io.to(room), room);
  for (const socket of sockets.filter(({ handshake }) => handshake.auth.group === group)) {
    emit(socket, socket.id);
    if (Math.floor(ticks / groups) % 3 === 0) requestAck(socket);
  }
  if (closing || ticks % 5 !== 0) return;
  call("fetchSockets", () => io.in(`room:${group}`).fetchSockets());
  call("serverSideEmitWithAck", () => io.serverSideEmitWithAck("probe"));
  call("history", () => starling.history(`chat:${group}`, { last: 1 }));
}, 100);

process.once("SIGTERM", async () => {
  closing = true;
  await starling.close({ window: closeWindow });
  process.exit(0);
});

for await (const line of createInterface({ input: process.stdin })) {
  const { command, client, room } = JSON.parse(line);
  if (command === "quiet") emitting = false;
  if (command === "leave") io.in(`user:${client}`).socketsLeave(room);
  if (command === "kick") io.in(`user:${client}`).disconnectSockets();
  console.log("done");
}
process.exit(1);
