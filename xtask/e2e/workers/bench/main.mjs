// One measurement of `cargo xtask bench --workers`, printed as JSON. docs/benchmarks-workers.md defines the results.
//
//   STARLING_BIN=FILE taskset -c 1 node main.mjs KIND redis|streams|worker|resume|recover CLIENTS

import { monitorEventLoopDelay } from "node:perf_hooks";
import { io } from "socket.io-client";
import { pause, until } from "../../lib/wait.mjs";
import { indexBy } from "../check/record.mjs";
import { now } from "../clock.mjs";
import { ROOMS, Servers, WAIT_MS, sum } from "./servers.mjs";

const PROCESSES = 3;
const PROBE_MS = 50;
const REQUEST_MS = 10_000;
const CONNECTING_AT_ONCE = 100;
/** Longer than a worker takes to save `data`, and than an event takes to arrive. */
const SETTLE_MS = 2000;
/** Longer than a node keeps freed memory. */
const RELEASE_MS = 12_000;

const [kind, server, size] = process.argv.slice(2);
const servers = new Servers();
const clients = [];

async function connectUpTo(count) {
  const connectInTurn = async () => {
    while (clients.length < count) {
      const socket = io(servers.nextUrl(), { forceNew: true, transports: ["websocket"], auth: { client: clients.length } });
      const client = { socket, received: new Set(), disconnects: 0 };
      clients.push(client);
      socket.io.on("reconnect_attempt", () => (socket.io.uri = servers.nextUrl()));
      socket.on("event", (id) => client.received.add(id));
      socket.on("disconnect", () => (client.disconnects += 1));
      await until(() => socket.connected, WAIT_MS, () => "a client to connect");
    }
  };
  await Promise.all(Array.from({ length: CONNECTING_AT_ONCE }, connectInTurn));
  await pause(SETTLE_MS);
}

async function memory(count) {
  // The allocator counts the free blocks in its thread caches as allocated.
  process.env._RJEM_MALLOC_CONF = "tcache:false";
  await servers.start(server, 1);
  // The first clients make the node allocate its fixed buffers.
  await connectUpTo(ROOMS);
  const before = await servers.heap();
  await connectUpTo(ROOMS + count);
  const heap = ((await servers.heap()) - before) / count;
  return { heap, ...(await servers.stop())[0].sizes };
}

/** The memory and the CPU time of all servers for each client that connects and joins a room. */
async function connects(count) {
  await servers.start(server, PROCESSES, PROCESSES);
  await connectUpTo(ROOMS);
  await servers.commandAll("heap");
  const before = servers.usage();
  await connectUpTo(ROOMS + count);
  const connected = servers.usage();
  await servers.commandAll("heap");
  await pause(RELEASE_MS);
  const [applications, others] = ["applications", "others"].map((side) => (servers.usage()[side].bytes - before[side].bytes) / count);
  const cpuMs = sum(["applications", "others"].map((side) => connected[side].ms - before[side].ms)) / count;
  return { bytes: applications + others, applications, others, cpuMs };
}

/** Connects clients to three nodes or servers, and gathers them in one room. */
async function gather(count) {
  await servers.start(server, PROCESSES, PROCESSES);
  await servers.commandAll("listen");
  await connectUpTo(count);
  await servers.commandAll("gather");
}

async function identify(count) {
  await servers.commandAll("identify");
  const isDone = async () => server === "redis" || sum(await servers.commandAll("online")) === count;
  await until(isDone, WAIT_MS, () => "every user to come online");
  await pause(SETTLE_MS);
}

async function presence(count) {
  await gather(count);
  await identify(count);
  return servers.commandOne("time", count);
}

async function identities(count) {
  process.env._RJEM_MALLOC_CONF = "tcache:false";
  await gather(count);
  const heaps = async () => ({ nodes: await servers.heap(), workers: sum(await servers.commandAll("heap")) });
  await pause(SETTLE_MS);
  const before = await heaps();
  await identify(count);
  const after = await heaps();
  return { nodes: (after.nodes - before.nodes) / count, workers: (after.workers - before.workers) / count };
}

function spread(values) {
  const sorted = values.toSorted((a, b) => a - b);
  return { p99: sorted[Math.ceil(sorted.length * 0.99) - 1], max: sorted.at(-1) };
}

/** Starts the clients' requests. The returned function stops them, and resolves to their number and the probes' pauses. */
function sendRequests() {
  let [running, sent, turn] = [true, 0, 0];
  const start = now();
  const timer = setInterval(() => {
    while (turn < ((now() - start) / REQUEST_MS) * clients.length) clients[turn++ % clients.length].socket.emit("request", sent++, () => {});
  }, 10);
  const probe = async ({ socket }) => {
    let [last, longest] = [now(), 0];
    while (running) {
      await pause(PROBE_MS);
      const acked = await socket.timeout(REQUEST_MS).emitWithAck("request", sent++).then(() => true, () => false);
      longest = Math.max(longest, now() - last);
      if (acked) last = now();
    }
    return longest;
  };
  const pauses = Promise.all(clients.filter((_, index) => index % 100 === 0).map(probe));
  return async () => {
    running = false;
    clearInterval(timer);
    return { pauses: await pauses, sent };
  };
}

async function deploy(count) {
  await servers.start(server, PROCESSES);
  await connectUpTo(count);
  await servers.commandAll("broadcast");
  const delay = monitorEventLoopDelay();
  delay.enable();
  const stopRequests = sendRequests();
  for (let replaced = 0; replaced < PROCESSES; replaced += 1) {
    await servers.replaceOldest();
    await pause(500);
    await until(() => clients.every(({ socket }) => socket.connected), WAIT_MS, () => "all clients to reconnect");
  }
  const { pauses, sent } = await stopRequests();
  delay.disable();
  await servers.commandAll("quiet");
  await pause(SETTLE_MS);
  const disconnects = clients.reduce((sum, client) => sum + client.disconnects, 0);
  const reports = await servers.stop();
  const all = (list) => reports.flatMap((report) => report[list]);
  const broadcastsTo = indexBy(all("broadcasts"), ({ room }) => room);
  const deliveries = clients.flatMap(({ received }, index) => broadcastsTo(index % ROOMS).map(({ id }) => received.has(id)));
  const lost = sent - new Set(all("handled")).size + deliveries.filter((arrived) => !arrived).length;
  const [starts, ends] = ["connections", "disconnects"].map((list) => indexBy(all(list).sort((a, b) => a.at - b.at), ({ client }) => client));
  const handovers = clients.map((_, client) => Math.max(0, ...ends(client).map(({ at }, index) => (starts(client)[index + 1]?.at ?? now()) - at)));
  const late = delay.percentile(99) / 1e6 > PROBE_MS;
  return { disconnects, lost, events: sent + deliveries.length, pause: spread(pauses), handover: spread(handovers), late };
}

const results = await { memory, deploy, presence, identities, connects }[kind](Number(size));
// The CPU time of a process that ends after this one would count as background load.
await servers.kill();
process.stdout.write(`${JSON.stringify(results)}\n`, () => process.exit(0));
