// `cargo xtask trial features`: how long single calls take under `starling start`, beside stock servers with Redis.
//
// Both services run at once, and make the same calls in alternating rounds. The first round warms up, and does not count.

import { once } from "node:events";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { isolate } from "../../tests/support/machines.mjs";
import { LANGUAGES, script, Service } from "../../tests/support/service/service.mjs";
import { alternate, printTable, ratio, spread } from "../applications/rounds.mjs";
import { CALLS, CALLS_OF, EVENTS, MESSAGE, SIZES, STORED } from "./calls.mjs";

await isolate();

const { values } = parseArgs({ options: { instances: { type: "string" }, rounds: { type: "string" }, only: { type: "string" } } });
const [instances, rounds] = [Number(values.instances), Number(values.rounds)];
const cwd = fileURLToPath(new URL(".", import.meta.url));
const env = { STARLING_WORKERS__HISTORY: "chat:*" };

/** Connects the members of a room, which acknowledge each `ask`. @param {Service} service @param {import("./calls.mjs").Room} room */
async function fill({ instances: all }, room) {
  const members = [];
  while (members.length < SIZES[room]) {
    const member = await all[members.length % all.length].connect({ auth: { rooms: [room] } });
    members.push(member.on("ask", (_, ack) => ack(true)));
  }
  return members;
}

/** Starts the Python job, and returns the function that makes it emit. @param {Service} service */
async function startJob(service) {
  const job = await service.startJob({ command: script("python", "job") });
  const lines = createInterface(job.child.stdout);
  const failed = job.exited.then(() => Promise.reject(new Error(job.output)));
  failed.catch(() => {});
  return async (/** @type {string} */ kind) => {
    job.child.stdin.write(`${kind} user:7 ${CALLS}\n`);
    return Number(await Promise.race([once(lines, "line"), failed]));
  };
}

/** @param {Service} service @param {string} language @returns {Promise<import("./calls.mjs").Side>} */
async function start(service, language) {
  const isStock = service.release.mode === "stock";
  if (isStock) await service.startRedis();
  for (const instance of await service.addMany(instances)) if (!isStock) await instance.confirmWorker();
  await service.healthy();
  const client = await service.instances[0].connect({ auth: { rooms: [] } });
  if (language === "node") await client.emitWithAck("append", STORED, 2 * EVENTS, MESSAGE);
  const members = { small: await fill(service, "small"), large: await fill(service, "large") };
  return { client, members, emit: language === "python" ? await startJob(service) : undefined };
}

for (const language of LANGUAGES) {
  const services = ["stock", "mesh"].map((mode) => new Service({ mode, command: script(language, "application"), cwd, env }));
  try {
    const [sides, rows] = [await Promise.all(services.map((service) => start(service, language))), []];
    for (const [name, measure] of Object.entries(CALLS_OF[language]).filter(([name]) => name.includes(values.only ?? ""))) {
      const [stock, starling] = (await alternate(sides, 1 + rounds, measure)).map((times) => times.slice(1));
      rows.push([name, spread(stock, 1), spread(starling, 1), ratio(starling, stock)]);
    }
    printTable([language, "Stock, µs", "Starling, µs", "Ratio"], rows);
  } finally {
    await Promise.all(services.map((service) => service.close()));
  }
}
