// One measurement of `cargo xtask bench --workers`, printed as JSON. docs/benchmarks-workers.md defines the results.
//
//   STARLING_BIN=FILE taskset -c 1 node main.mjs KIND redis|streams|worker|resume|recover CLIENTS

import { monitorEventLoopDelay } from "node:perf_hooks";
import { io } from "socket.io-client";
import { starling } from "../../tests/support/cluster.mjs";
import { pause, until } from "../../tests/support/wait.mjs";
import { indexBy } from "../../tests/chaos/workers/check/record.mjs";
import { now } from "../../tests/chaos/workers/clock.mjs";
import { ROOMS, Servers, WAIT_MS, sum } from "./servers.mjs";
import { PACKAGE } from "./setup.mjs";
import { Site } from "./site.mjs";

const PROCESSES = 3;
/** The shards of each node. A node that is pinned to one core has one by default. */
const THREE_NODES = [1, 1, 1];
const PROBE_MS = 50;
const REQUEST_MS = 10_000;
const CONNECTING_AT_ONCE = 100;
/** Longer than a worker takes to save `data`. */
const SETTLE_MS = 2000;
/** Longer than a node keeps freed memory. */
const RELEASE_MS = 12_000;
const BROADCASTS_PER_SECOND = 5000;

const [kind, server, size] = process.argv.slice(2);
const servers = new Servers();
const clients = [];

async function connectUpTo(count) {
  const connectInTurn = async () => {
    while (clients.length < count) {
      const socket = io(servers.nextUrl(), { forceNew: true, transports: ["websocket"], auth: { client: clients.length } });
      const client = { socket, received: new Set(), notices: 0, disconnects: 0, newSessions: 0, leftAt: undefined, longestAway: 0 };
      clients.push(client);
      socket.io.on("reconnect_attempt", () => (socket.io.uri = servers.nextUrl()));
      socket.on("event", (id) => client.received.add(id));
      socket.on("notice", () => (client.notices += 1));
      socket.on("disconnect", () => Object.assign(client, { disconnects: client.disconnects + 1, leftAt: now() }));
      socket.on("connect", () => {
        if (client.leftAt === undefined) return;
        client.longestAway = Math.max(client.longestAway, now() - client.leftAt);
        if (!socket.recovered) client.newSessions += 1;
      });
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

/** The memory and the CPU time of all servers for each of `count` more clients that connect and join a room. */
async function costOfConnects(count) {
  const before = servers.usage();
  await connectUpTo(clients.length + count);
  const connected = servers.usage();
  await servers.commandAll("heap");
  if (server !== "streams") await pause(RELEASE_MS);
  const [applications, others] = ["applications", "others"].map((side) => (servers.usage()[side].bytes - before[side].bytes) / count);
  const added = (measure) => sum(["applications", "others"].map((side) => connected[side][measure] - before[side][measure])) / count;
  return { bytes: applications + others, applications, others, bytesAtOnce: added("bytes"), cpuMs: added("ms") };
}

/** The first clients also pay for fixed costs. Fewer follow, so that 10,000 fit a limit of 20,000 open files. */
async function connects(count) {
  await servers.start(server, PROCESSES, THREE_NODES);
  await connectUpTo(ROOMS);
  await servers.commandAll("heap");
  return { ...(await costOfConnects(count)), next: await costOfConnects(0.8 * count) };
}

/** The CPU time that a broadcast to one user takes on nodes that have only other users. The first node has the recipients. */
async function bystanders(count) {
  const shards = [1, 1, 4, 8];
  await servers.start(server, PROCESSES, shards);
  await connectUpTo(count);
  await servers.commandAll("joinUsers");
  const users = [...clients.keys()].filter((client) => client % shards.length === 0);
  let sent = 0;
  const broadcastFor = async (ms) => {
    const broadcasts = sum(await servers.commandAll("notify", { users, perSecond: BROADCASTS_PER_SECOND / PROCESSES, ms }));
    sent += broadcasts;
    await until(() => sum(users.map((user) => clients[user].notices)) === sent, WAIT_MS, () => "each broadcast to arrive once");
    return broadcasts;
  };
  const timed = async (work) => {
    const [start, before] = [now(), servers.nodesCpuMs()];
    const result = await work();
    return { result, ms: now() - start, cpuMs: servers.nodesCpuMs().map((ms, node) => ms - before[node]) };
  };
  const idleBefore = await timed(() => pause(2000));
  // Node.js compiles its code during the first broadcasts.
  await broadcastFor(1000);
  const load = await timed(() => broadcastFor(3000));
  const idleAfter = await timed(() => pause(2000));
  // Work that is left from the connects or the broadcasts raises an idle sample, so the lower one counts.
  const idleMs = (node) => load.ms * Math.min(...[idleBefore, idleAfter].map(({ cpuMs, ms }) => cpuMs[node] / ms));
  const costUs = (node) => (1000 * (load.cpuMs[node] - idleMs(node))) / load.result;
  const withoutRecipients = [...shards.entries()].slice(1).map(([node, own]) => [own, costUs(node)]);
  return { shards: Object.fromEntries(withoutRecipients), recipients: costUs(0), perSecond: (1000 * load.result) / load.ms };
}

/** Connects clients to three nodes or servers, and gathers them in one room. */
async function gather(count) {
  await servers.start(server, PROCESSES, THREE_NODES);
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
  const first = await costOfIdentities(count);
  await connectUpTo(1.8 * count);
  return { ...first, next: await costOfIdentities(0.8 * count) };
}

async function costOfIdentities(count) {
  const heaps = async () => ({ nodes: await servers.heap(), workers: sum(await servers.commandAll("heap")) });
  await pause(SETTLE_MS);
  const before = await heaps();
  await identify(count);
  const after = await heaps();
  return { nodes: (after.nodes - before.nodes) / count, workers: (after.workers - before.workers) / count };
}

/** The CPU time for the loads of an ordinary site. A stock server runs behind nginx. */
async function site(count) {
  const [running, costs] = [new Site(PACKAGE), {}];
  await (server === "worker" ? running.startStarling(starling()) : running.startNginx());
  await running.connect(count);
  const loads = { page: () => running.pages(3), request: () => running.requests(30 * count), delivery: () => running.messages(10 * count) };
  for (const [name, load] of Object.entries(loads)) costs[name] = await load().then(() => running.cost(load));
  await running.stop();
  return costs;
}

function spread(values) {
  const sorted = values.toSorted((a, b) => a - b);
  return { p99: sorted[Math.ceil(sorted.length * 0.99) - 1], max: sorted.at(-1) };
}

/** Starts the clients' requests. The returned function stops them, and resolves to their number, the discarded ones and the probes' pauses. */
function sendRequests(probes) {
  let [running, sent, turn] = [true, 0, 0];
  const start = now();
  const discarded = [];
  const request = ({ socket }) => {
    const { ws } = socket.io.engine.transport;
    if (socket.connected && ws.readyState !== ws.OPEN) discarded.push(sent);
    socket.emit("request", sent++, () => {});
  };
  const timer = setInterval(() => {
    while (turn < ((now() - start) / REQUEST_MS) * clients.length) request(clients[turn++ % clients.length]);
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
  const pauses = Promise.all(probes.map(probe));
  return async () => {
    running = false;
    clearInterval(timer);
    return { pauses: await pauses, sent, discarded };
  };
}

/** Each process emits an event to all clients. It arrives after the earlier events of that process, unless those are lost. */
async function greet() {
  clients.forEach((client) => (client.notices = 0));
  await servers.commandAll("greet");
  await until(() => clients.every(({ notices }) => notices >= PROCESSES), WAIT_MS, () => "every client to receive an event from each process");
}

/** Replaces each application process while the clients send requests, and the `probes` among them many more. */
async function replaceAll(probes) {
  await servers.commandAll("broadcast");
  const delay = monitorEventLoopDelay();
  delay.enable();
  const stopRequests = sendRequests(probes);
  for (let replaced = 0; replaced < PROCESSES; replaced += 1) {
    await servers.replaceOldest();
    await pause(500);
    await until(() => clients.every(({ socket }) => socket.connected), WAIT_MS, () => "all clients to reconnect");
  }
  const { pauses, sent, discarded } = await stopRequests();
  delay.disable();
  await servers.commandAll("quiet");
  await greet();
  await Promise.all(clients.map(({ socket }) => socket.timeout(WAIT_MS).emitWithAck("sync")));
  const disconnects = clients.reduce((sum, client) => sum + client.disconnects, 0);
  const reports = await servers.stop();
  const all = (list) => reports.flatMap((report) => report[list]);
  const broadcastsTo = indexBy(all("broadcasts"), ({ room }) => room);
  const deliveries = clients.flatMap(({ received }, index) => broadcastsTo(index % ROOMS).map(({ id }) => received.has(id)));
  const [lostRequests, lostDeliveries] = [sent - new Set(all("handled")).size, deliveries.filter((arrived) => !arrived).length];
  const [starts, ends] = ["connections", "disconnects"].map((list) => indexBy(all(list).sort((a, b) => a.at - b.at), ({ client }) => client));
  const handovers = clients.map((_, client) => Math.max(0, ...ends(client).map(({ at }, index) => (starts(client)[index + 1]?.at ?? now()) - at)));
  const late = delay.percentile(99) / 1e6 > PROBE_MS;
  const lostWritten = sent - new Set([...all("handled"), ...discarded]).size;
  const losses = { lost: lostRequests + lostDeliveries, lostRequests, lostWritten, lostDeliveries, requests: sent, deliveries: deliveries.length };
  return { disconnects, ...losses, pause: spread(pauses), handover: spread(handovers), late };
}

async function deploy(count) {
  await servers.start(server, PROCESSES);
  await connectUpTo(count);
  return replaceAll(clients.filter((_, index) => index % 100 === 0));
}

/** A deploy in which the clients reconnect and recover their sessions. */
async function reconnects(count) {
  await servers.start(server, PROCESSES, THREE_NODES);
  await connectUpTo(count);
  // A stock server recovers only a client that has received an event, and with it an offset.
  await greet();
  const results = await replaceAll([]);
  return { ...results, away: spread(clients.map(({ longestAway }) => longestAway)), newSessions: sum(clients.map(({ newSessions }) => newSessions)) };
}

const results = await { memory, deploy, reconnects, presence, identities, connects, bystanders, site }[kind](Number(size));
// The CPU time of a process that ends after this one would count as background load.
await servers.kill();
process.stdout.write(`${JSON.stringify(results)}\n`, () => process.exit(0));
