// A test application. The variable `GUARDS` selects its handshake checks, such as middleware or `allowRequest`. Each
// client receives the event `you`, with the name of its instance and the user that the instance has identified.

import { randomUUID } from "node:crypto";
import { appendFileSync, mkdirSync, readFile, writeFile } from "node:fs";
import { createServer } from "node:http";
import { createServer as createSecureServer } from "node:https";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import express from "express";
import session from "express-session";
import { Server } from "socket.io";

const { GUARDS, NAME, SHARED, TLS, PING_INTERVAL = 25_000 } = process.env;
const record = (line) => appendFileSync(join(SHARED, "log"), `${line}\n`);

class FileStore extends session.Store {
  get(id, done) {
    readFile(join(SHARED, id), (error, text) => done(null, error ? null : JSON.parse(text)));
  }

  set(id, data, done) {
    writeFile(join(SHARED, id), JSON.stringify(data), done);
  }
}

const store = GUARDS === "memory" ? new session.MemoryStore() : new FileStore();
const sessions = session({ secret: "a secret", store, resave: false, saveUninitialized: false, rolling: true });
const app = express().use(sessions).use(({ query, session }, response) => {
  session.passport = { user: query.user };
  response.end();
});
const server = TLS ? createSecureServer(JSON.parse(TLS), app) : createServer(app);

/** Checks a single-use ticket. Only the first request with it is signed in, with the ticket as its user name. */
function spendTicket(request) {
  const ticket = request._query.ticket ?? request.headers["x-ticket"];
  if (!ticket) return;
  record(`checked ${ticket}`);
  try {
    mkdirSync(join(SHARED, ticket));
    request.user = ticket;
  } catch {
    // The ticket was already used, so the client stays a guest.
  }
}

/** `x-fault: b=refuse` makes the instance `b` refuse the client. */
async function guard(request, response, next) {
  const [name, fault] = request.headers["x-fault"]?.split("=") ?? [];
  spendTicket(request);
  if (request.headers["x-log"]) [request.id, request.headers["x-log"]] = [randomUUID(), randomUUID()];
  if (request.headers["x-visit"]) request.session.visit = NAME;
  if (name === NAME && fault === "admin") request["role\u001b\ud800"] = fault;
  if (name === NAME && fault === "slow") await setTimeout(3000);
  next(name === NAME && fault === "refuse" ? new Error("refused") : undefined);
}

const allowRequest = (request, done) => {
  record("allowRequest");
  done(null, true);
};
const io = new Server(server, {
  cors: { origin: true },
  pingInterval: Number(PING_INTERVAL),
  ...(GUARDS === "allowRequest" && { allowRequest }),
});
if (GUARDS === "files" || GUARDS === "memory") for (const middleware of [sessions, guard]) io.engine.use(middleware);
// An extra `request` listener makes the worker run each handshake through the HTTP server, not only through Engine.IO.
if (GUARDS === "listener" || GUARDS === "memory") server.prependListener("request", (request) => (request.isSeen = true));
if (GUARDS === "counter") {
  io.engine.use((request, _, next) => {
    if (!request._query.sid) record(`handshake ${NAME} ${Date.now()}`);
    next();
  });
}
io.engine.on("connection_error", () => record("connection_error"));
io.use((socket, next) => {
  record(`use ${socket.handshake.auth.name}`);
  next();
});
io.on("connection", (socket) => {
  const { request, handshake } = socket;
  socket.on("echo", (text, reply) => reply(text));
  const certificate = TLS ? request.socket.getPeerCertificate() : undefined;
  socket.emit("you", { instance: NAME, user: request.user ?? request.session?.passport?.user, room: handshake.query.room, certificate });
});
server.listen(8080);
