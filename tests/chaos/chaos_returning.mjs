// Many official clients that come back to their sessions by themselves, for `cargo xtask chaos sessions`: each entry they write
// is one JSON line, as those of `chaos_client.mjs`.
//
// It is told their name and number, the way to the nodes and the rooms as JSON in its only argument, and ends when its
// standard input does. Whoever started it judges what they saw.

import { io } from "socket.io-client";

const { name, url, clients, rooms } = JSON.parse(process.argv[2]);
const RETRY_MS = 150;
const ANSWER_MS = 8_000;

const write = (line) => process.stdout.write(`${line}\n`);

/** Clients that are not in their rooms. */
const away = new Set();
function setAway(who, isAway) {
  if (isAway) away.add(who);
  else away.delete(who);
  write(JSON.stringify({ open: away.size }));
}

function start(number) {
  const who = `${name}-${number}`;
  /** CLOCK_MONOTONIC, as the other clients read it. */
  const say = (entry) => write(`{"t":${process.hrtime.bigint()},"who":"${who}",${JSON.stringify(entry).slice(1)}`);
  const own = new Set([rooms[number % rooms.length], rooms[(number + 1) % rooms.length]]);
  const socket = io(url, { forceNew: true, auth: { recovery: true } });
  let came = false;
  setAway(who, true);
  socket.on("connect", () => {
    say({ op: "connected", node: "balancer" });
    if (came) say({ op: "returned", recovered: socket.recovered });
    came = true;
    if (socket.recovered) return setAway(who, false);
    const missing = new Set(own);
    for (const room of own) join(socket, room, say, () => missing.delete(room) && missing.size === 0 && setAway(who, false));
  });
  socket.on("m", (mid, room) => say({ op: "received", room, mid }));
  socket.on("room:gap", ({ room, epoch, offset }) => say({ op: "gap", room, at: { epoch, offset } }));
  socket.on("disconnect", (why) => {
    say({ op: "disconnected", why });
    setAway(who, true);
  });
  socket.io.on("reconnect_attempt", () => say({ op: "retrying" }));
}

/** Joins until it is answered or the connection is over. With promises the answer would come behind the first messages. */
function join(socket, room, say, then) {
  socket.timeout(ANSWER_MS).emit("room:join", { room }, (error, answer) => {
    if (!socket.connected) return;
    if (error || !answer.ok) return void setTimeout(() => socket.connected && join(socket, room, say, then), RETRY_MS);
    const { epoch, offset } = answer;
    say({ op: "joined", room, at: { epoch, offset }, since: null, recovered: null, items: [] });
    then();
  });
}

process.stdin.on("end", () => process.exit(0)).resume();
for (let number = 0; number < clients; number += 1) start(number);
