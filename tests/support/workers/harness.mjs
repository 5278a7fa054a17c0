// Real nodes, workers in this process, and stock clients. Everything that a test starts is stopped after it.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { after, afterEach, before } from "node:test";
import { fileURLToPath } from "node:url";
import { Server } from "socket.io";
import { io as ioClient } from "socket.io-client";
import { startCluster } from "../cluster.mjs";
import { saved } from "../scratch.mjs";
import { until } from "../wait.mjs";
import { useStarling } from "../../../worker/js/dist/index.js";

const WAIT_MS = 20_000;
/** A new process first loads its modules, which a busy machine delays far more than an event. */
const START_MS = 90_000;
const SETTINGS = `
workers.enabled = true
workers.history = ["chat:*"]
drain.window = "500ms"
`;

let cleanups = [];
/** The servers of the current test's workers in this process. */
const servers = new Set();

/** Runs `cleanup` after the current test, in reverse order of registration. */
export function defer(cleanup) {
  cleanups.push(cleanup);
}

async function cleanUp() {
  const pending = cleanups.reverse();
  cleanups = [];
  for (const cleanup of pending) await cleanup();
}

/** Waits until `condition` holds. The failure message is its source text. */
export const eventually = (condition) => until(condition, WAIT_MS, () => String(condition));

/** Resolves to the arguments of the next such event. */
export function next(emitter, event) {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(reject, WAIT_MS, new Error(`waited ${WAIT_MS} ms for the event ${event}`)).unref();
    emitter.once(event, (...args) => {
      clearTimeout(timer);
      resolve(args);
    });
  });
}

/**
 * Starts a cluster for the tests of the enclosing suite. The returned array holds its nodes while they run. With a
 * `seed`, the other nodes reach each one through its `line`.
 */
export function sharedNodes(size, settings = "", apiKey = undefined, environment = {}, seed = undefined) {
  const nodes = [];
  let cluster;
  before(async () => {
    const flags = ["--config", saved(SETTINGS + settings)];
    cluster = await startCluster(size, flags, environment, undefined, seed, apiKey);
    nodes.push(...cluster.nodes.map((node, index) => Object.assign(node, { line: cluster.lines[index] })));
  });
  afterEach(cleanUp);
  after(async () => {
    await Promise.all(nodes.map((node) => node.stop("SIGKILL")));
    await cluster?.stop();
  });
  return nodes;
}

/** Links a server to all nodes. `setUp(io)` runs before the link opens. */
export async function startWorker(nodes, setUp = () => {}, { server = {}, io = new Server(server), ...options } = {}) {
  const warnings = [];
  setUp(io);
  const starling = await useStarling(io, {
    url: nodes[0].admin,
    // Tests share their nodes, and many need no handlers.
    serveClients: true,
    onWarning: (error) => warnings.push(error),
    ...options,
  });
  servers.add(io);
  defer(() => {
    servers.delete(io);
    return starling.close({ window: 0 });
  });
  await eventually(() => starling.nodes.length === nodes.length);
  return { io, starling, warnings };
}

export { readyOnAllNodes } from "./barrier.mjs";

/** Starts `process.mjs`. Its `output` collects what it prints. */
export async function startProcess(nodes, name, options = {}) {
  const script = fileURLToPath(new URL("process.mjs", import.meta.url));
  const child = spawn(process.execPath, [script, nodes[0].admin, name, nodes.length, JSON.stringify(options)]);
  const worker = Object.assign(child, { output: "", exited: once(child, "exit") });
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (worker.output += text));
  defer(() => child.kill("SIGKILL") && worker.exited);
  const hasStarted = () => worker.output.includes("linked") || child.exitCode !== null;
  await until(hasStarted, START_MS, () => `the worker ${name} to link: ${worker.output}`);
  assert.equal(worker.output, `linked to ${nodes.length}\n`);
  return worker;
}

/** Calls the HTTP API. */
export async function post(node, path, body) {
  const headers = { "content-type": "application/json" };
  const response = await fetch(`${node.admin}/api/${path}`, { method: "POST", headers, body: JSON.stringify(body) });
  assert.equal(response.status, 200, await response.text());
}

/** Waits until the cluster can lose a node, as after an earlier test that stopped one. */
export async function healed(nodes) {
  for (const node of nodes) await eventually(async () => (await node.cluster()).safe_to_lose_one);
}

/** Suspends a node until the test ends, or until the returned function is called. */
export function freeze(node) {
  const thaw = () => void node.child.kill("SIGCONT");
  node.child.kill("SIGSTOP");
  defer(thaw);
  return thaw;
}

/** Waits until each worker knows `count` workers, including itself. */
export async function seeEachOther(workers, count = workers.length) {
  for (const { io } of workers) await eventually(async () => (await io.sockets.adapter.serverCount()) === count);
}

export async function startTwoWorkers(nodes, setUp, options) {
  const workers = [await startWorker(nodes, setUp, options), await startWorker(nodes, setUp, options)];
  await seeEachOther(workers);
  return workers;
}

/** A client that records its events as `[name, ...arguments]` in `client.events`. */
export function client({ url }, { namespace = "/", ...options } = {}) {
  const defaults = { forceNew: true, reconnection: false, reconnectionDelay: 20, reconnectionDelayMax: 200 };
  const socket = ioClient(url + namespace, { ...defaults, transports: ["websocket"], ...options });
  socket.events = [];
  socket.onAny((...args) => socket.events.push(args.filter((argument) => typeof argument !== "function")));
  defer(() => socket.disconnect());
  return socket;
}

export async function connect(node, options) {
  const socket = client(node, options);
  const failure = new Promise((_resolve, reject) => {
    socket.once("connect_error", (error) =>
      reject(new Error(`cannot connect: ${error.description?.message ?? error}`)),
    );
    socket.io.once("close", (reason) => reject(new Error(`closed before the connect: ${reason}`)));
  });
  await Promise.race([next(socket, "connect"), failure]);
  return socket;
}

/** Fails unless a new client's handshake waits, because the node has no worker that takes clients. */
export async function assertNoWorker(node) {
  const aborter = new AbortController();
  const waiting = () => node.metric("starling_worker_handshakes_waiting");
  const handshake = fetch(`${node.url}/socket.io/?EIO=4&transport=polling`, { signal: aborter.signal });
  const responded = handshake.then(({ status }) => assert.fail(`the handshake got ${status}`));
  await Promise.race([responded, eventually(async () => (await waiting()) > 0)]);
  aborter.abort();
  await eventually(async () => (await waiting()) === 0);
}

/**
 * Returns a client of this worker and its socket there. A node chooses the worker with the fewest connections, so the
 * clients that go to other workers stay connected until one reaches this worker.
 */
export async function connectTo(worker, node, options = {}) {
  const others = [];
  for (;;) {
    const candidate = await connect(node, options);
    const socket = worker.io.of(options.namespace ?? "/").sockets.get(candidate.id);
    if (socket) {
      await Promise.all(others.map(leave));
      return [candidate, socket];
    }
    others.push(candidate);
  }
}

/** Disconnects a client, and waits until the node has closed its transport and its worker has removed its socket. */
async function leave(socket) {
  const { id, nsp } = socket;
  const closed = next(socket.io.engine.transport.ws, "close");
  socket.disconnect();
  await closed;
  await eventually(() => ![...servers].some((io) => io._nsps.get(nsp)?.sockets.has(id)));
}

/** The codes of a worker's warnings. */
export const codes = ({ warnings }) => warnings.map(({ code }) => code);

export const range = (count, from = 0) => Array.from({ length: count }, (_, index) => from + index);

/** The first arguments of the client's events with this name. */
export const received = (socket, name) => socket.events.filter(([event]) => event === name).map(([, value]) => value);
