// `cargo xtask trial overhead`: what this build costs beyond a baseline, as a node with one Node.js worker. The baseline
// is an earlier build, or this one with the switch of `unobserved.patch`. Without either, the result shows the noise.
//
// Both run at once, and get the same work in alternating slices of a few milliseconds. A change in the machine's speed
// therefore affects both, which resolves differences that separate runs cannot.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import WebSocket from "ws";
import { startCluster, starling } from "../tests/support/cluster.mjs";
import { cpuMs } from "../tests/support/usage.mjs";
import { pause } from "../tests/support/wait.mjs";

const { before, rounds } = parseArgs({ options: { before: { type: "string" }, rounds: { type: "string" } } }).values;
const SETTINGS = { STARLING_WORKERS__ENABLED: "true", STARLING_LIMITS__PER_IP: "0", STARLING_LIMITS__PER_IP_RATE: "0" };
const [CLIENTS, ROOM_SIZE, IDLE_CLIENTS, PAYLOAD] = [100, 10, 4000, "x".repeat(128)];

/** @typedef {{node: import("../tests/support/cluster.mjs").Node, pids: number[], clients: WebSocket[], stop: () => Promise<unknown>}} Side */

/** @type {<T>(count: number, make: (index: number) => Promise<T>) => Promise<T[]>} */
const together = (count, make) => Promise.all(Array.from({ length: count }, (_, index) => make(index)));

/** @type {(client: WebSocket, packet: string) => Promise<unknown>} */
function exchange(client, packet) {
  client.send(packet);
  return once(client, "packet");
}

/** @type {(node: Side["node"]) => Promise<WebSocket>} */
async function connect({ url }) {
  const client = new WebSocket(`${url}/socket.io/?EIO=4&transport=websocket`, { headers: { cookie: "session=abc; theme=dark" } });
  client.on("message", (data) => (data.length === 1 ? client.send("3") : client.emit("packet")));
  await once(client, "packet");
  await exchange(client, "40");
  return client;
}

/** @type {(folder?: string, variables?: Record<string, string>) => Promise<Side>} */
async function start(folder, variables) {
  const cluster = await startCluster(1, ["--shards", "1"], { ...SETTINGS, ...variables }, folder ? resolve(folder, "starling") : starling());
  const [[node], script] = [cluster.nodes, fileURLToPath(new URL("workers/server.mjs", import.meta.url))];
  const env = { ...process.env, BENCH_WORKERS: folder && resolve(folder, "worker") };
  const worker = spawn(process.execPath, [script, "--listen", "127.0.0.1:0", "--starling", node.admin], { env, stdio: "inherit" });
  const killWorker = () => process.off("exit", killWorker) && worker.kill("SIGKILL");
  process.on("exit", killWorker);
  const clients = await together(CLIENTS, () => connect(node));
  await together(CLIENTS, (index) => exchange(clients[index], `420["join","${Math.floor(index / ROOM_SIZE)}"]`));
  const stop = () => Promise.all([killWorker(), node.stop("SIGKILL").then(cluster.stop)]);
  return { node, pids: [node.pid, worker.pid], clients, stop };
}

/** The number of slices, and the work of one. @type {Record<string, [number, (side: Side) => Promise<unknown>]>} */
const LOADS = {
  "requests, 100 at a time": [400, ({ clients }) => together(CLIENTS, (index) => exchange(clients[index], `421["room:publish","${PAYLOAD}"]`))],
  "broadcasts to rooms of 10": [600, ({ clients }) => Promise.all(clients.map((client, index) =>
    (index % ROOM_SIZE ? once(client, "packet") : exchange(client, `42["publish","${index / ROOM_SIZE}","${PAYLOAD}"]`))))],
  "connects and closes": [100, ({ node }) => together(20, async () => {
    const client = await connect(node);
    client.close();
    await once(client, "close");
  })],
};

/** The ratio of the two sides' CPU times. @type {(sides: Side[], slices: number, work: (side: Side) => Promise<unknown>) => Promise<number>} */
async function compare(sides, slices, work) {
  const read = () => sides.map(({ pids }) => cpuMs(pids[0]) + cpuMs(pids[1]));
  const first = read();
  for (let slice = 0; slice < slices; slice++) for (const side of sides) await work(side);
  const [now, earlier] = read().map((ms, index) => ms - first[index]);
  return now / earlier;
}

/** @type {(side: Side) => Promise<number>} */
async function heapPerClient({ node }) {
  const heap = () => pause(1500).then(() => node.metric("starling_heap_allocated_bytes"));
  const empty = await heap();
  for (let count = 0; count < IDLE_CLIENTS; count += 50) await together(50, () => connect(node));
  return ((await heap()) - empty) / IDLE_CLIENTS;
}

/** @type {Record<string, number[]>} */
const ratios = {};
for (let round = 1; round <= Number(rounds); round++) {
  // The side that starts first may have an advantage, so they take turns.
  const inTurn = (pair) => (round % 2 ? pair : pair.toReversed());
  const sides = inTurn(await Promise.all(inTurn([start, () => start(before, { UNOBSERVED: "1" })]).map((begin) => begin())));
  for (const [name, [slices, work]] of Object.entries(LOADS)) {
    await compare(sides, slices / 2, work);
    (ratios[name] ??= []).push(await compare(sides, slices, work));
  }
  if (round === Number(rounds)) {
    await fillRecord(sides);
    const [now, earlier] = (await Promise.all(sides.map(heapPerClient))).map(Math.round);
    console.log(`the node's heap per idle client: ${now} B, and ${earlier} B in the baseline`);
  }
  await Promise.all(sides.map((side) => side.stop()));
}
for (const [name, values] of Object.entries(ratios)) {
  const sorted = values.sort((a, b) => a - b).map((ratio) => ratio.toFixed(3));
  console.log(`${name}: ${sorted[sorted.length >> 1]} times the CPU time (${sorted[0]} to ${sorted.at(-1)})`);
}

/** Connects sockets until the trace's record of connects has reached its fixed size. @param {Side[]} sides */
async function fillRecord(sides) {
  const reach = async () => (await (await sides[0].node.ask("/api/trace?limit=1")).json()).complete_since;
  const reconnect = (client) => (client.send("41"), exchange(client, "40"));
  for (const first = await reach(); (await reach()) === first; ) {
    await compare(sides, 20, ({ clients }) => Promise.all(clients.map(reconnect)));
  }
}
