// `cargo xtask trial replay-memory`: each instance of a service with `--replay` runs in a container with little memory.
// Neither many rooms nor many events may get a process killed, an HTTP request refused or a client disconnected. It
// needs root.

import { parseArgs } from "node:util";
import { Container } from "../../support/container.mjs";
import { isolate } from "../../support/machines.mjs";
import { check, failedChecks, seconds, sum, waitFor } from "../../support/report.mjs";
import { OPEN_ADMIN_PORT, Service, WAIT_MS } from "../../support/service/service.mjs";
import { pause } from "../../support/wait.mjs";
import { beside, range } from "./pages.mjs";

await isolate();

const names = ["instances", "megabytes", "cache", "rooms", "steps", "seconds", "rate", "only"];
const { values } = parseArgs({ options: Object.fromEntries(names.map((name) => [name, { type: "string" }])) });
const { instances, megabytes, cache, rooms, steps, seconds: duration, rate } = Object.fromEntries(names.map((name) => [name, Number(values[name])]));
/** The number of events in a batch, and the number of rooms that the scenario "events" uses to reach most slots. */
const [BATCH, STREAM_ROOMS] = [300, 6000];

/** @typedef {import("socket.io-client").Socket} Socket */
/** @typedef {{ name: string, batches: number, batch: (index: number) => [rooms: string[], steps: number[]] }} Scenario */

/** A name of 40 characters. @param {number} number */
const roomOf = (number) => `job:00000000-0000-4000-8000-${String(number).padStart(12, "0")}`;
const perBatch = Math.ceil(BATCH / steps);

/** @type {Scenario[]} */
const SCENARIOS = [
  { name: "rooms", batches: Math.ceil(rooms / perBatch), batch: (index) => [range(perBatch, index * perBatch).map(roomOf), range(steps)] },
  { name: "events", batches: Math.ceil((duration * rate) / BATCH), batch: (index) => [range(BATCH, (index * BATCH) % STREAM_ROOMS).map(roomOf), [index]] },
];

/** @param {string} text the metrics of an instance @param {string} name */
const metric = (text, name) => Number(text.split("\n").find((line) => line.startsWith(`starling_${name} `))?.split(" ")[1] ?? 0);
/** @param {number} bytes */
const mebibytes = (bytes) => `${Math.round(bytes / 2 ** 20)} MiB`;

/** Sends the batches in turn through all instances, at `rate` or as fast as they are handled. @param {Socket[]} members @param {Scenario} scenario */
async function send(members, { batches, batch }) {
  const began = performance.now();
  for (let index = 0; index < batches; index++) {
    const [batchRooms, batchSteps] = batch(index);
    await members[index % members.length].timeout(WAIT_MS).emitWithAck("send", [...batchRooms, "lobby"], batchSteps);
    await pause(began + ((index + 1) * BATCH * 1000) / rate - performance.now());
  }
  return performance.now() - began;
}

/** @param {Service} service @param {Container[]} containers @param {Scenario} scenario */
async function run(service, containers, scenario) {
  let [peak, received, failedPages] = [0, 0, 0];
  const members = await Promise.all(service.instances.map((one) => one.connect({ auth: { room: "lobby" } }, (socket) => socket.on("step", () => (received += 1)))));
  const visit = (/** @type {{ url: string }} */ { url }) => fetch(url).then((response) => response.text().then(() => response.ok), () => false);
  const timers = [
    setInterval(() => (peak = Math.max(peak, ...containers.map((container) => container.used()))), 50),
    setInterval(() => service.instances.forEach((one) => void visit(one).then((ok) => (failedPages += Number(!ok)))), 1000),
  ];
  const elapsed = await send(members, scenario).finally(() => timers.forEach(clearInterval));
  const [lastRooms, lastSteps] = scenario.batch(scenario.batches - 1);
  await waitFor("the live events", () => received === members.length * scenario.batches * lastSteps.length);
  check(members.every(({ connected }) => connected) && failedPages === 0, `${scenario.name}: no client was disconnected, and ${failedPages} pages failed`);

  const texts = await Promise.all(service.instances.map((one) => one.metrics()));
  const evicted = (/** @type {string} */ kind) => sum(texts.map((text) => metric(text, `memory_evicted_bytes_total{kind="${kind}"}`)));
  // Test the replay of a room that is still stored. A disk store with a full index keeps the oldest rooms, and a memory
  // store keeps the newest.
  let replayed = 0;
  const room = evicted("unstored") > 0 ? roomOf(0) : lastRooms.at(-1);
  await service.instances[0].connect({ auth: { room } }, (socket) => socket.on("step", () => (replayed += 1)));
  await waitFor(`the replay of ${room}`, () => replayed >= lastSteps.length);
  const stored = JSON.parse((await service.instances[0].command(["history", "list", "--json"])).stdout).rooms;
  const events = scenario.batches * lastRooms.length * lastSteps.length;
  console.log(`${scenario.name}: ${events} events in ${seconds(elapsed)}; ${stored.length} rooms keep ${sum(stored.map((it) => it.events))} events`);
  const losses = ["rooms", "history", "unstored"].map((kind) => `${kind} ${mebibytes(evicted(kind))}`).join(", ");
  console.log(`${scenario.name}: peak ${mebibytes(peak)}, budget ${mebibytes(metric(texts[0], "memory_budget_bytes"))}; evicted: ${losses}`);
}

for (const scenario of SCENARIOS.filter(({ name }) => name.includes(values.only))) {
  /** @type {string[]} */
  const prefix = [];
  const env = { ...OPEN_ADMIN_PORT, CACHE_MEGABYTES: String(cache) };
  const command = [process.execPath, beside("memory_server.mjs")];
  const service = new Service({ mode: instances > 1 ? "mesh" : "keep", command, flags: ["--replay", "step"], env }, { prefix });
  const containers = range(instances).map(() => new Container(megabytes));
  try {
    for (const container of containers) {
      prefix.splice(0, prefix.length, ...container.launcher);
      await service.add();
    }
    await service.healthy();
    await run(service, containers, scenario);
  } catch (error) {
    check(false, `${scenario.name}: ${error.message}\n${service.output.slice(-3000)}`);
  } finally {
    const kills = sum(containers.map((container) => container.kills()));
    check(kills === 0, `${scenario.name}: the kernel has killed ${kills} processes`);
    await service.close();
    await Promise.all(containers.map((container) => container.remove()));
  }
}
process.exit(failedChecks() > 0 ? 1 : 0);
