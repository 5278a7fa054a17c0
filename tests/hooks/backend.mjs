// `cargo xtask backend`: what a backend gets out of one node, and what a stalled one costs it.
//
// First publishes over the HTTP API at rates that rise until the answers are late, each timed from the moment at which it was due,
// with a member that has to hear every one. Then clients ask an application, which is told of messages too, and which says nothing
// for a while: what waits for it stays within the bounds that docs/how-to/backend-hooks.md states. Exits 0 when all held.

import assert from "node:assert/strict";
import { readFileSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { Agent, request } from "node:http";
import { tmpdir } from "node:os";
import { join as path } from "node:path";
import { parseArgs } from "node:util";
import { Backend } from "../support/backend.mjs";
import { closeAll, connect, freshRoom, join, range, received } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";
import { pause, until } from "../support/wait.mjs";

const { values } = parseArgs({
  options: {
    seconds: { type: "string", default: "8" },
    wanted: { type: "string", default: "2000" },
    stall: { type: "string", default: "30" },
    only: { type: "string" },
  },
});
const [seconds, wanted, stall] = [Number(values.seconds), Number(values.wanted), Number(values.stall)];

const LATE_MS = 20;
const STEP = 1_000;
const RATE_MAX = 20_000;
const CONNECTIONS = 64;
const WARM_MS = 3_000;

const EVENTS = 1_000;
const CLIENTS = 100;
const TEXT = "x".repeat(1_024);
const MIB = 1 << 20;
/** Events that wait for their turn, of one thread; events for webhooks; questions without an answer. */
const BOUNDS = { starling_held_bytes: 16 * MIB, starling_webhook_waiting_bytes: 16 * MIB };
/** All three, twice as strings and in buffers on their way, and what the sockets hold. */
const GROWTH_MAX = 128 * MIB;

const folder = mkdtempSync(path(tmpdir(), "starling-backend-"));
try {
  for (const part of [publishes, stalls]) if ([undefined, part.name].includes(values.only)) await part();
  console.log("every bound held");
} catch (error) {
  console.error(`FAILED: ${error.message}`);
  process.exitCode = 1;
} finally {
  rmSync(folder, { recursive: true, force: true });
}

/** Calls `work` so many times a second, each time with the moment at which it was due. It takes a core: a timer is late. */
async function steadily(rate, ms, work) {
  const start = performance.now();
  for (let done = 0; done < (rate * ms) / 1_000; await new Promise(setImmediate)) {
    for (const upto = ((performance.now() - start) * rate) / 1_000; done < upto && done < (rate * ms) / 1_000; done += 1) {
      work(start + (done * 1_000) / rate);
    }
  }
}

async function publishes() {
  const { nodes: [node], stop } = await startCluster(1, ["--shards", "1"]);
  const agent = new Agent({ keepAlive: true, maxSockets: CONNECTIONS });
  const { hostname, port } = new URL(node.admin);
  const publish = (body) => new Promise((answered, failed) => {
    const headers = { "content-type": "application/json", "content-length": Buffer.byteLength(body) };
    const call = request({ agent, hostname, port, method: "POST", path: "/api/publish", headers }, (answer) => {
      answer.resume().once("end", () => (answer.statusCode === 200 ? answered() : failed(new Error(`status ${answer.statusCode}`))));
    });
    call.once("error", failed).end(body);
  });
  try {
    const [room, member] = [freshRoom(), await connect(node.url, { transports: ["websocket"] })];
    await join(member, room);
    const heard = received(member, "m");
    // Connections are opened and everything has run once before anything counts.
    await steadily(STEP, WARM_MS, () => publish(JSON.stringify({ room: freshRoom(), event: "m" })));
    let [sent, best] = [0, 0];
    for (let rate = STEP; rate <= RATE_MAX; rate += STEP) {
      const [times, open] = [[], []];
      await steadily(rate, seconds * 1_000, (due) => {
        const body = JSON.stringify({ room, event: "m", args: [sent] });
        sent += 1;
        open.push(publish(body).then(() => times.push(performance.now() - due)));
      });
      await Promise.all(open);
      await until(() => heard.length === sent, 10_000, () => `${sent} messages, heard ${heard.length}`);
      times.sort((a, b) => a - b);
      const at = (share) => times[Math.floor(times.length * share)].toFixed(1);
      console.log(`${rate} publishes a second for ${seconds} s: p50 ${at(0.5)} ms, p99 ${at(0.99)} ms, each heard once`);
      assert.deepEqual([...heard].sort((a, b) => a - b), range(0, sent), "each once");
      [heard.length, sent] = [0, 0];
      if (Number(at(0.99)) > LATE_MS) break;
      best = rate;
    }
    console.log(`most publishes a second with p99 within ${LATE_MS} ms: ${best}`);
    assert.ok(best >= wanted, `${wanted} were wanted`);
  } finally {
    closeAll();
    agent.destroy();
    await stop();
  }
}

async function stalls() {
  const [backend, file] = [new Backend(path(folder, "secret")), path(folder, "starling.toml")];
  await backend.start();
  writeFileSync(file, `
[auth]
anonymous = true
[limits]
per_ip_rate = 0
messages_per_second = 0
bytes_per_second = "0B"
[backend]
url = "${backend.url}"
secret_file = "${path(folder, "secret")}"
hooks = ["event"]
[backend.webhooks]
url = "${backend.url}"
events = ["message.published"]
[[namespace]]
name = "/"
allow_join = "anonymous"
allow_publish = "anonymous"
`);
  const { nodes: [node], stop } = await startCluster(1, ["--shards", "1", "--config", file]);
  const memory = () => Number(readFileSync(`/proc/${node.pid}/status`, "utf8").match(/VmRSS:\s+(\d+)/)[1]) * 1_024;
  const mib = (bytes) => `${(bytes / MIB).toFixed(1)} MiB`;
  try {
    const sockets = await Promise.all(range(0, CLIENTS).map(() => connect(node.url, { transports: ["websocket"] })));
    const codes = {};
    let [turn, open] = [0, 0];
    const say = () => {
      const socket = sockets[(turn += 1) % CLIENTS];
      const count = (answer) => ((open -= 1), (codes[answer?.code ?? "answered"] = (codes[answer?.code ?? "answered"] ?? 0) + 1));
      open += 2;
      socket.emit("work", TEXT, count);
      socket.emit("room:publish", { room: `r${turn % CLIENTS}`, event: "m", args: [TEXT] }, count);
    };
    await steadily(EVENTS, 5_000, say);
    const before = memory();
    const most = Object.fromEntries(["memory", ...Object.keys(BOUNDS)].map((name) => [name, 0]));
    const watch = setInterval(async () => {
      most.memory = Math.max(most.memory, memory() - before);
      for (const name of Object.keys(BOUNDS)) most[name] = Math.max(most[name], await node.metric(name));
    }, 500);
    backend.answer = () => () => {};
    await steadily(EVENTS, stall * 1_000, say);
    clearInterval(watch);
    backend.answer = () => ({});
    backend.server.closeAllConnections();
    await until(() => open === 0, 10_000, () => `every client to be answered, ${open} wait`);
    console.log(`${EVENTS} questions and ${EVENTS} webhooks a second while the application stalled for ${stall} s: ${JSON.stringify(codes)}`);
    console.log(`waiting at most: events ${mib(most.starling_held_bytes)}, webhooks ${mib(most.starling_webhook_waiting_bytes)}; the process grew by ${mib(most.memory)}`);
    for (const [name, bound] of Object.entries(BOUNDS)) assert.ok(most[name] <= bound + MIB, `${name}: ${most[name]}`);
    assert.ok(most.memory <= GROWTH_MAX, `the process grew by ${mib(most.memory)}`);
    const back = () => sockets[0].timeout(1_000).emitWithAck("work", "").then((answer) => answer === undefined, () => false);
    await until(back, 10_000, () => "the application to be asked again");
    await until(async () => (await node.metric("starling_webhook_waiting_bytes")) === 0, 30_000, () => "all webhooks to be taken");
    console.log("asked and told again as soon as it was back");
  } finally {
    closeAll();
    await stop();
    await backend.stop();
  }
}
