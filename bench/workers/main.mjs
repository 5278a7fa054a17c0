// One measurement of `cargo xtask bench` with stock clients, printed as JSON. docs/benchmarks.md defines the results.
//
//   STARLING_BIN=FILE taskset -c 1 node main.mjs deploy|site redis|worker|resume CLIENTS

import { monitorEventLoopDelay } from "node:perf_hooks";
import { io } from "socket.io-client";
import { starling } from "../../tests/support/cluster.mjs";
import { hasWebSocket } from "../../tests/support/load/crowd.mjs";
import { pause, until } from "../../tests/support/wait.mjs";
import { indexBy } from "../../tests/chaos/workers/check/record.mjs";
import { now } from "../../tests/chaos/workers/clock.mjs";
import { ROOMS, Servers, WAIT_MS } from "./servers.mjs";
import { PACKAGE } from "./setup.mjs";
import { Site } from "./site.mjs";

const PROCESSES = 3;
const PROBE_MS = 50;
const REQUEST_MS = 10_000;
const CONNECTING_AT_ONCE = 100;
/** Longer than a worker takes to save `data`. */
const SETTLE_MS = 2000;

const [kind, server, size] = process.argv.slice(2);
const servers = new Servers();
const clients = [];

/**
 * Connects clients until there are `count`. All requests of one session go to one address, which gives stock servers
 * their sticky sessions.
 */
async function connectUpTo(count) {
  const connectInTurn = async () => {
    while (clients.length < count) {
      const socket = io(servers.nextUrl(), { forceNew: true, auth: { client: clients.length } });
      const client = { socket, received: new Set(), notices: 0, disconnects: 0 };
      clients.push(client);
      socket.io.on("reconnect_attempt", () => (socket.io.uri = servers.nextUrl()));
      socket.on("event", (id) => client.received.add(id));
      socket.on("notice", () => (client.notices += 1));
      socket.on("disconnect", () => (client.disconnects += 1));
      await until(() => hasWebSocket(socket), WAIT_MS, () => "a client to connect and upgrade");
    }
  };
  await Promise.all(Array.from({ length: CONNECTING_AT_ONCE }, connectInTurn));
  await pause(SETTLE_MS);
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

/** Starts the clients' requests. The returned function stops them, and resolves to their number and the probes' pauses. */
function sendRequests(probes) {
  let [running, sent, turn] = [true, 0, 0];
  const start = now();
  const request = ({ socket }) => socket.emit("request", sent++, () => {});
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
    return { pauses: await pauses, sent };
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
  const { pauses, sent } = await stopRequests();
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
  const losses = { lost: lostRequests + lostDeliveries, lostRequests, lostDeliveries, requests: sent, deliveries: deliveries.length };
  return { disconnects, ...losses, pause: spread(pauses), handover: spread(handovers), late };
}

async function deploy(count) {
  await servers.start(server, PROCESSES);
  await connectUpTo(count);
  return replaceAll(clients.filter((_, index) => index % 100 === 0));
}

const results = await { deploy, site }[kind](Number(size));
// The CPU time of a process that ends after this one would count as background load.
await servers.kill();
process.stdout.write(`${JSON.stringify(results)}\n`, () => process.exit(0));
