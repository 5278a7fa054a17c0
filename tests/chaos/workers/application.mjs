// The Node.js worker of the chaos trial. `application.py` is its counterpart.
//
// It writes each action to its journal before it performs it, without buffering, so the journal is complete after SIGKILL.
// `check/record.mjs` describes the entries. `workers.mjs` sends the settings and the commands.
// It links only at the command `link`, so that a restart is short however long the process takes to load.

import { once } from "node:events";
import { closeSync, openSync, writeSync } from "node:fs";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { connect } from "node:net";
import { createInterface } from "node:readline";
import { setTimeout as pause } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { now } from "./clock.mjs";
import { Documents } from "./documents.mjs";
import { namespaceOf } from "./setup.mjs";

const trial = connect(Number(process.argv[2]), "127.0.0.1");
const commands = createInterface({ input: trial })[Symbol.asyncIterator]();
trial.write(`${JSON.stringify({ tag: process.argv[3], pid: process.pid })}\n`);
const settings = JSON.parse((await commands.next()).value);
const { name, journal, groups, tick, packages, closeWindow, resume, recover, ownRecovery, signIn, routeBy, presence, broken, dir } = settings;
const require = createRequire(`${packages}/js/package.json`);
const { Server } = require("socket.io");
const { useStarling } = require("starling-worker");

let file = openSync(journal, "a");
const write = (type, fields) => writeSync(file, `${JSON.stringify({ type, source: name, at: now(), ...fields })}\n`);
const store = presence && openSync(`${dir}/presence.jsonl`, "a");
const documents = new Documents(dir, write);
const authorized = new WeakSet();
/** The group of each connected socket whose user has signed in. */
const members = new Map();
let [counter, ticks, emitting, closing] = [0, 0, true, false];
let starling;

const io = new Server({ pingInterval: 3000, pingTimeout: 10_000, ...(ownRecovery && { connectionStateRecovery: { skipMiddlewares: false } }) });
const namespaceFor = (group) => io.of(namespaceOf(settings, group));
// Other workers can send this as soon as the first link is open.
io.on("probe", (ack) => ack(name));

/** @type {(text: string) => {client: string, group: number | null}} */
function parseUser(text) {
  const [client, group] = text.split("_");
  return { client, group: group ? Number(group) : null };
}

const userOf = ({ auth, query, headers }) => parseUser(auth.user ?? query.user ?? (headers.cookie ?? headers.authorization).split(/[= ]/)[1]);

function authorize(socket, next) {
  authorized.add(socket);
  if (presence && signIn === "handshake") starling.identify(socket, userOf(socket.handshake).client);
  if (!broken) return next();
  write("refused", {});
  setTimeout(next, 5, new Error("the database is unreachable"));
}

function onConnection(socket) {
  const { id, recovered, handshake, data } = socket;
  const client = handshake.query.label ?? userOf(handshake).client;
  write("connection", { client, id, recovered, last: data.last, user: data.user, rooms: [...socket.rooms], middleware: authorized.has(socket) });
  // A client sends what it has buffered before its `connect` listener runs, so requests can precede the sign-in, and wait for it.
  const signedIn = signIn === "event" ? signInByEvent(socket) : signInByHandshake(socket);
  socket.on("disconnect", (reason) => {
    write("disconnect", { id, reason });
    members.delete(socket);
  });
  socket.on("request", async (n, _client, ack) => {
    write("handled", { client, id, n });
    data.last = n;
    const { user, edit } = await signedIn;
    await edit?.(client, n);
    setTimeout(ack, n % 2 ? 0 : 100, n, user);
  });
}

function signInByHandshake(socket) {
  const { client, group } = userOf(socket.handshake);
  socket.data.user ??= client;
  return { user: socket.data.user, edit: enterGroup(socket, client, group, !socket.recovered) };
}

/** The user is only in this promise, so the client must sign in again on each connection. */
function signInByEvent(socket) {
  return new Promise((resolve) => {
    socket.once("disconnect", () => resolve({}));
    socket.once("sign_in", (text) => {
      const { client, group } = parseUser(text);
      write("sign-in", { id: socket.id });
      if (presence) starling.identify(socket, client);
      resolve({ user: client, edit: enterGroup(socket, client, group, true) });
    });
  });
}

/** Returns the function that edits the group's document, if there is one. */
function enterGroup(socket, client, group, isNew) {
  if (group === null) return undefined;
  members.set(socket, group);
  if (isNew) socket.join([`room:${group}`, `user:${client}`]);
  starling.join(socket, `chat:${group}`, { last: 5 }).then(() => socket.emit("joined"));
  // The packages from which an upgrade starts have no `handover`.
  return routeBy && documents.enter(group, socket, starling.handover?.(socket));
}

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

function sendTraffic() {
  // A closing worker ends its links when its last socket has left.
  if (!emitting || (closing && members.size === 0)) return;
  const group = ++ticks % groups;
  const namespace = namespaceFor(group);
  for (const room of [`room:${group}`, `chat:${group}`]) emit(namespace.to(room), room);
  if (settings.ballast) io.to(`ballast:${ticks % 50}`).emit("ballast", "x".repeat(settings.ballast));
  for (const [socket] of [...members].filter(([, own]) => own === group)) {
    emit(socket, socket.id);
    if (Math.floor(ticks / groups) % 3 === 0) requestAck(socket);
  }
  if (closing || ticks % 5 !== 0) return;
  call("fetchSockets", () => namespace.in(`room:${group}`).fetchSockets());
  call("serverSideEmitWithAck", () => io.serverSideEmitWithAck("probe"));
  call("history", () => starling.history(`chat:${group}`, { last: 1, namespace: namespace.name }));
}

/** Appends to the list that all workers share. The pause is that of a database, during which the worker can be killed. */
async function storeStatus(user, online) {
  await pause(50);
  writeSync(store, `${JSON.stringify({ user, online, source: name, at: now() })}\n`);
}

/** Without a `url` the process runs under `starling start`, whose flags set its level. It then listens and stops as a stock server does. */
async function link(url) {
  if (!url) io.attach(createServer());
  starling = await useStarling(io, { ...(url && { url, resume, recover }), name, onWarning: ({ code, message }) => console.error(name, code, message) });
  for (const namespace of new Set([null, ...Array(groups).keys()].map(namespaceFor))) namespace.use(authorize).on("connection", onConnection);
  if (presence) for (const status of ["online", "offline"]) starling.on(status, ({ user }) => storeStatus(user, status === "online"));
  if (!url) await once(io.httpServer.listen(Number(process.env.PORT), "127.0.0.1"), "listening");
  setInterval(sendTraffic, tick);
  process.once("SIGTERM", async () => {
    closing = true;
    await (url ? starling.close({ window: closeWindow }) : io.close());
    process.exit(0);
  });
}

function reopenJournal() {
  closeSync(file);
  file = openSync(journal, "a");
}

function recordHeap() {
  setFlagsFromString("--expose-gc");
  runInNewContext("gc")();
  const { heapUsed, external } = process.memoryUsage();
  write("heap", { size: heapUsed + external });
}

trial.write("done\n");
for await (const line of commands) {
  const { command, url, client, group } = JSON.parse(line);
  if (command === "link") await link(url);
  if (command === "quiet") emitting = false;
  if (command === "reopen") reopenJournal();
  if (command === "heap") recordHeap();
  if (command === "save") documents.saveAll();
  if (command === "leave") namespaceFor(group).in(`user:${client}`).socketsLeave(`room:${group}`);
  if (command === "kick") namespaceFor(group).in(`user:${client}`).disconnectSockets();
  trial.write("done\n");
}
process.exit(1);
