// `cargo xtask trial leave-redis`: takes three stock instances and a job through the steps of
// docs/how-to/move-from-redis.md under load. Each step is rolled out, rolled back and rolled out again.
//
//   node tests/instances/leave_redis.mjs [--language node|python] [--clients 30] [--interval 50] [STAGE...]
//
// STAGEs name another route. `stock stock` shows how stock servers do, and `cluster no-adapter` must fail.

import { mkdirSync, rmSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { IN_FLIGHT_MS } from "../support/load/checker.mjs";
import { Job } from "../support/load/job.mjs";
import { Load, LOBBY } from "../support/load/load.mjs";
import { isolate } from "../support/machines.mjs";
import { check, failedChecks } from "../support/report.mjs";
import { LANGUAGES, script, Service } from "../support/service/service.mjs";
import { pause } from "../support/wait.mjs";

const INSTANCES = 3;
/** The modes of the instances and of the job at each stage. */
const MODES = {
  stock: { web: "stock", job: "stock" },
  start: { web: "keep", job: "stock" },
  cluster: { web: "cluster", job: "stock" },
  listen: { web: "listen", job: "stock" },
  "moved-jobs": { web: "listen", job: "mesh" },
  "no-adapter": { web: "mesh", job: "mesh" },
};
const STAGES = Object.keys(MODES);
const ROUTE = STAGES.flatMap((stage, index) => (index === 0 ? [stage] : [stage, STAGES[index - 1], stage]));
/** As on a hosting platform, the cluster's name also lists the stock servers. */
const RELEASE = { cwd: fileURLToPath(new URL(".", import.meta.url)), env: { ON_SIGTERM: "close" }, readyPath: "/", listed: true };
/** A client emits once in so many intervals, and the pages and each job once in every one. */
const CLIENT_INTERVALS = 10;

const { values: options, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    language: { type: "string", multiple: true, default: LANGUAGES },
    clients: { type: "string", default: "30" },
    interval: { type: "string", default: "50" },
  },
});
const [clients, intervalMs] = [Number(options.clients), Number(options.interval)];

/** Waits until all clients are served, and then for long enough that the present instances are checked. @param {Load} load */
async function observe(load) {
  await load.served();
  await pause(2 * IN_FLIGHT_MS);
}

/** @param {Service} service @param {Load} load */
async function startUsers(service, load) {
  await service.startBalancer();
  service.drain = () => load.pages.drain();
  // Node.js inflates each message in its thread pool, so with compression the clients would fall behind.
  await load.connect(service.url, clients, () => ({ perMessageDeflate: false }));
  load.inTurn((CLIENT_INTERVALS * intervalMs) / clients, (user) => user.isIdle && user.request(LOBBY));
  load.every(intervalMs, () => load.post(service.url, LOBBY));
}

/** Makes a job emit, and returns the function that ends it. @param {Load} load @param {Job} job */
function drive(load, job) {
  const cancel = load.every(intervalMs, () => load.emit("job", job, LOBBY));
  return () => {
    cancel();
    return job.end();
  };
}

/** @param {Service} service @param {Load} load @param {string} mode */
async function roll(service, load, mode) {
  for (const instance of service.instances) {
    await service.replace(instance, { mode });
    await observe(load);
  }
}

/** @param {Service} service @param {string} language @param {string[]} route @param {string} logs */
async function travel(service, language, route, logs) {
  const load = new Load();
  const verify = async (/** @type {string} */ step) => {
    await service.healthy();
    await observe(load);
    await load.report(step, logs);
  };
  let stage = MODES[route[0]];
  service.defer(() => load.close());
  await service.startRedis();
  while (service.instances.length < INSTANCES) await service.add({ mode: stage.web });
  await startUsers(service, load);
  let endJob = drive(load, await Job.start(service, language, { mode: stage.job }));
  await verify(route[0]);
  for (const [index, name] of route.slice(1).entries()) {
    const next = MODES[name];
    if (next.web !== stage.web || next === stage) await roll(service, load, next.web);
    if (next.job !== stage.job) {
      const endOldJob = endJob;
      endJob = drive(load, await Job.start(service, language, { mode: next.job }));
      await endOldJob();
    }
    stage = next;
    await verify(`${route[index]} to ${name}`);
  }
  if (stage.web === "mesh") {
    await service.redis.program.stop();
    await service.restart(service.instances[0], { mode: "mesh" });
    await verify("Redis stops and an instance restarts");
  }
  await endJob();
  await verify("the job ends");
}

const unknown = positionals.find((name) => !STAGES.includes(name));
if (unknown) throw new Error(`${unknown} is none of the stages ${STAGES.join(", ")}`);
await isolate();
for (const language of options.language) {
  const logs = fileURLToPath(new URL(`../../target/leave-redis/${language}`, import.meta.url));
  rmSync(logs, { recursive: true, force: true });
  mkdirSync(logs, { recursive: true });
  console.log(`\n=== ${language}: logs in ${logs}`);
  const service = new Service({ ...RELEASE, command: script(language, "server") }, { logs });
  const route = positionals.length > 0 ? positionals : ROUTE;
  await travel(service, language, route, logs).catch((error) => check(false, error.message));
  await service.close();
}
console.log(`\n${failedChecks()} checks failed`);
process.exit(failedChecks() === 0 ? 0 : 1);
