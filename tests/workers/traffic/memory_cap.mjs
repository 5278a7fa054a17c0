// `cargo xtask trial memory-cap`: `starling start` and its application share a cgroup with little memory. Clients that
// never read, and floods from one address, must leave the other visitors served. Each scenario ends by itself, and all
// traffic stays in a private network namespace. It needs root.

import assert from "node:assert/strict";
import http from "node:http";
import { parseArgs } from "node:util";
import { Container } from "../../support/container.mjs";
import { addAddresses, isolate } from "../../support/machines.mjs";
import { pause } from "../../support/wait.mjs";
import { Application } from "../start/harness.mjs";
import { floodOfPolls } from "./polls.mjs";
import { crowd, flood, KEEPS_ALIVE, metric, PAGE_REQUEST, serve, WEBSOCKET_REQUEST } from "./service.mjs";

const [FLOODER, VISITOR] = ["203.0.113.7", "203.0.113.8"];
await isolate();
await addAddresses(FLOODER, VISITOR);

const option = (value) => ({ type: "string", default: String(value) });
const options = { megabytes: option(256), clients: option(1000), connections: option(15_000), only: option("") };
const { values } = parseArgs({ options });
const [capBytes, clients, connections] = [values.megabytes * 2 ** 20, Number(values.clients), Number(values.connections)];

/** The heartbeat and the keep-alive outlast the trial, so that only shedding can free memory. */
const CODE = `
${KEEPS_ALIVE}
const ballast = [];
let tick = 0;
setInterval(() => io.to("members").emit("said", tick++), 100);
io.on("connection", (socket) => socket.join(socket.handshake.auth.stalls ? "stalled" : "members"));
app.get("/journal", (_, response) => response.send(String(Array.from({ length: 100 }, (_, n) => io.to("empty" + n).emit("data", "x".repeat(1e4))).length)));
const stalled = () => [...io.sockets.sockets.values()].filter((socket) => socket.handshake.auth.stalls);
app.get("/room", (_, response) => response.send(io.to("stalled").emit("data", "x".repeat(1e6)) && String(stalled().length)));
app.get("/each", (_, response) => response.send(String(stalled().map((socket) => socket.emit("data", "x".repeat(6000))).length)));
app.get("/endless", (_, response) => response.write("begun"));
app.get("/grow", (_, response) => response.send(String(ballast.push(Buffer.alloc(2 ** 20, 1)))));`;

/** Makes the application take memory until this share of the cap is used. */
async function fill(app, group, share) {
  for (let step = 0; step < values.megabytes && group.used() < share * capBytes; step++) await app.page("/grow");
}

/** Sends to clients that never read, until the node has closed half of them. */
async function stall(app, path, transport) {
  const stalled = await crowd(app, clients, { auth: { stalls: true }, reconnection: false, transports: [transport] });
  const lines = stalled.map((client) => client.io.engine.transport);
  for (const line of lines) (line.ws ?? line).pause(() => {});
  for (let round = 0; round < 5 * values.megabytes; round++) {
    if (Number((await app.page(path)).split(" ")[1]) < clients / 2) break;
    await pause(50);
  }
  for (const line of lines) line.ws?.terminate();
}

/** Slow consumers must be closed before the journal loses anything. */
async function stallBesideJournal(app) {
  for (let megabytes = 0; megabytes < values.megabytes / 10; megabytes++) await Promise.all([app.page("/journal"), pause(50)]);
  await stall(app, "/room", "websocket");
  assert.equal(await metric(app, 'memory_evicted_bytes_total{kind="journal"}'), 0);
}

const flooding = (request, awaitsResponse) => (app) => flood(app, { count: connections, from: FLOODER, request, awaitsResponse });
const polling = (sessionsPerWave) => (app) => floodOfPolls(app, { count: connections, from: FLOODER, sessionsPerWave });

/** The idle polling clients of one public address, such as a proxy's, must stay connected while memory is nearly full. */
async function pollThroughProxy(app, group) {
  const users = await crowd(app, 300, { agent: new http.Agent({ localAddress: FLOODER }), transports: ["polling"], auth: { stalls: true } });
  await fill(app, group, 0.87);
  await pause(5000);
  assert.equal(users.filter(({ seen }) => seen.disconnect.length > 0).length, 0, "clients of the proxy were disconnected");
}

/** `share` of the cap is used before `load` begins. */
const SCENARIOS = [
  { name: "WebSockets that never read their own events", load: (app) => stall(app, "/each", "websocket") },
  { name: "WebSockets that never read a room", share: 0.4, load: (app) => stall(app, "/room", "websocket") },
  { name: "WebSockets that never read, beside a journal", flags: ["--recover"], share: 0.3, load: stallBesideJournal },
  { name: "polling clients that stop polling", load: (app) => stall(app, "/each", "polling") },
  { name: "a flood of idle page connections", load: flooding(PAGE_REQUEST, true) },
  { name: "a flood of unfinished requests", share: 0.4, load: flooding(PAGE_REQUEST.slice(0, -2), false) },
  { name: "a flood of sessions", share: 0.75, load: flooding(WEBSOCKET_REQUEST, true) },
  { name: "a flood of polls beside a small application", load: polling(50) },
  { name: "a flood of polls beside a large application", share: 0.8, load: polling(50) },
  { name: "a flood of polls in waves", share: 0.4, load: polling(2000) },
  { name: "a flood of polls on sessions that were opened before", load: polling(connections) },
  { name: "a flood of endless responses", share: 0.4, load: flooding(PAGE_REQUEST.replace("/", "/endless"), true) },
  { name: "a public proxy's polling clients in a full container", load: pollThroughProxy, isHarmless: true },
  { name: "an application that fills the container itself", share: 0.88, load: () => pause(5000), isHarmless: true },
];

/** Requests a page and opens a session, each on a new connection. @returns {Promise<string>} both statuses */
async function visit(app) {
  const opened = [PAGE_REQUEST, WEBSOCKET_REQUEST].map((request) => flood(app, { count: 1, from: VISITOR, request }));
  return (await Promise.all(opened)).map(([socket]) => socket.destroy().status).join();
}

/** @returns {Promise<string>} the figures */
async function run(app, group, { share = 0, flags = [], load, isHarmless = false }) {
  await serve(app, CODE, { words: ["start", ...flags], launcher: group.launcher });
  const agent = new http.Agent({ localAddress: VISITOR });
  const members = [...(await crowd(app, 10, { agent })), ...(await crowd(app, 2, { agent, transports: ["polling"] }))];
  await fill(app, group, share);
  const visits = [];
  let peak = 0;
  const visiting = setInterval(() => visits.push(visit(app)), 250);
  const measuring = setInterval(() => (peak = Math.max(peak, group.used())), 20);
  try {
    await load(app, group);
    const last = members[0].seen.said.at(-1);
    await app.until(() => group.kills() > 0 || members.every(({ seen }) => seen.said.at(-1) > last + 20));
  } finally {
    [visiting, measuring].forEach(clearInterval);
  }
  assert.equal(group.kills(), 0, "the kernel has killed a process");
  assert.deepEqual([...new Set(await Promise.all(visits))], ["200,101"]);
  for (const { seen } of members) {
    assert.deepEqual(seen.disconnect, []);
    assert.ok(seen.said.every((tick, index, [first]) => tick === first + index));
  }
  const sessions = await metric(app, 'rejected_total{reason="memory"}');
  const closed = await metric(app, "http_connections_shed_total");
  assert.equal(sessions + closed === 0, isHarmless, `${sessions} sessions and ${closed} HTTP connections were shed`);
  return `peak ${Math.round(peak / 2 ** 20)} MiB, ${visits.length} visits served, ${sessions} sessions and ${closed} HTTP connections shed`;
}

const selected = SCENARIOS.filter(({ name }) => name.includes(values.only));
let failed = 0;
for (const scenario of selected) {
  const [app, group] = [await Application.create(), new Container(values.megabytes)];
  try {
    console.log(`ok ${scenario.name}: ${await run(app, group, scenario)}`);
  } catch (error) {
    failed += 1;
    console.log(`FAILED ${scenario.name}: ${error.message}\n${app.output.slice(-2000)}`);
  } finally {
    await app.kill();
    await group.remove();
  }
}
console.log(`${selected.length - failed} passed, ${failed} failed`);
process.exit(failed > 0 || selected.length === 0 ? 1 : 0);
