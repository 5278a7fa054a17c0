// `cargo xtask trial features`: how long single calls take under `starling start`, beside stock servers with Redis.
//
// Both services run at once, and make the same calls in alternating rounds. The first round warms up, and does not count.

import { once } from "node:events";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { isolate } from "../../tests/support/machines.mjs";
import { script, Service } from "../../tests/support/service/service.mjs";
import { alternate, printTable, ratio, spread } from "../applications/rounds.mjs";

await isolate();

const { values } = parseArgs({ options: { instances: { type: "string" }, rounds: { type: "string" }, only: { type: "string" } } });
const [instances, rounds] = [Number(values.instances), Number(values.rounds)];
const [CALLS, EVENTS, MESSAGE] = [1000, 50, { user: "ann", text: "x".repeat(100) }];
/** The rooms whose history is read. There are enough of them for each instance to own some. */
const ROOMS = Array.from({ length: 30 }, (_, number) => `chat:${number}`);
const cwd = fileURLToPath(new URL(".", import.meta.url));

/** @typedef {{ client: import("socket.io-client").Socket, emit(kind: string): Promise<number> }} Side */

/** @type {Record<string, (side: Side) => Promise<number>>} */
const FEATURES = {
  "`await socket.join` in a loop": ({ client }) => client.emitWithAck("join", CALLS),
  "Python emitter": ({ emit }) => emit("single"),
  "Python emitter, in a batch": ({ emit }) => emit("batch"),
  [`Reading ${EVENTS} stored events`]: ({ client }) => client.emitWithAck("read", ROOMS, EVENTS, CALLS),
};

/** @param {Service} service @returns {Promise<Side>} */
async function start(service) {
  const isStock = service.release.mode === "stock";
  if (isStock) await service.startRedis();
  for (const instance of await service.addMany(instances)) if (!isStock) await instance.confirmWorker();
  await service.healthy();
  const client = await service.instances[0].connect();
  await client.emitWithAck("append", ROOMS, 2 * EVENTS, MESSAGE);
  const job = await service.startJob({ command: script("python", "job") });
  const lines = createInterface(job.child.stdout);
  const failed = job.exited.then(() => Promise.reject(new Error(job.output)));
  failed.catch(() => {});
  const emit = async (/** @type {string} */ kind) => {
    job.child.stdin.write(`${kind} user:7 ${CALLS}\n`);
    return Number(await Promise.race([once(lines, "line"), failed]));
  };
  return { client, emit };
}

const env = { STARLING_WORKERS__HISTORY: "chat:*" };
const services = ["stock", "mesh"].map((mode) => new Service({ mode, command: script("node", "application"), cwd, env }));
try {
  const [sides, rows] = [await Promise.all(services.map(start)), []];
  for (const [name, measure] of Object.entries(FEATURES).filter(([name]) => name.includes(values.only ?? ""))) {
    const [stock, starling] = (await alternate(sides, 1 + rounds, measure)).map((times) => times.slice(1));
    rows.push([name, spread(stock, 1), spread(starling, 1), ratio(starling, stock)]);
  }
  printTable(["Call", "Stock, µs", "Starling, µs", "Ratio"], rows);
} finally {
  await Promise.all(services.map((service) => service.close()));
}
