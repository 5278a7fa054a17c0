// `cargo xtask trial leave-redis`: takes three stock instances and a job through the steps of
// docs/how-to/move-from-redis.md under load. Each step is rolled out, rolled back and rolled out again.
//
//   node tests/instances/leave_redis/trial.mjs [--language node|python] [--clients 30] [--interval 50] [STAGE...]
//
// STAGEs name another route. `stock stock` shows how stock servers do, and `cluster no-adapter` must fail.

import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { check, failedChecks, waitFor } from "../../support/report.mjs";
import { installed } from "../../support/installed.mjs";
import { isolate } from "../../support/machines.mjs";
import { newSecret } from "../platform.mjs";
import { Deployment, NAME } from "./deployment.mjs";
import { Load } from "./load.mjs";

/** @typedef {import("./deployment.mjs").Release} Release @typedef {{ web: Release, job: Release }} Stage */

const INSTANCES = 3;
const STAGES = ["stock", "start", "cluster", "listen", "moved-jobs", "no-adapter"];
const ROUTE = STAGES.flatMap((stage, index) => (index === 0 ? [stage] : [stage, STAGES[index - 1], stage]));
const LANGUAGES = { node: [process.execPath, "mjs"], python: [process.env.WORKER_PYTHON, "py"] };
const inTree = (path) => fileURLToPath(new URL(`../../../${path}`, import.meta.url));

const { values: options, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    language: { type: "string", multiple: true, default: Object.keys(LANGUAGES) },
    clients: { type: "string", default: "30" },
    interval: { type: "string", default: "50" },
  },
});

/** @param {string} language @param {string} REDIS_URL @returns {Record<string, Stage>} */
function stagesOf(language, REDIS_URL) {
  const [interpreter, extension] = LANGUAGES[language];
  const server = [interpreter, `server.${extension}`];
  const start = (...flags) => [starling, "start", ...flags, "--", ...server];
  const cluster = { STARLING_CLUSTER: NAME, STARLING_SECRET: newSecret() };
  const [oldJob, newJob] = [{ REDIS_URL }, cluster].map((env) => ({
    command: [interpreter, `job.${extension}`],
    env: { ...env, PYTHONPATH: inTree("worker/python/src") },
  }));
  const listening = { command: start("--adapter", "listen"), env: { REDIS_URL, ...cluster } };
  return {
    stock: { web: { command: server, env: { REDIS_URL } }, job: oldJob },
    start: { web: { command: start(), env: { REDIS_URL } }, job: oldJob },
    cluster: { web: { command: start(), env: { REDIS_URL, ...cluster } }, job: oldJob },
    listen: { web: listening, job: oldJob },
    "moved-jobs": { web: listening, job: newJob },
    "no-adapter": { web: { command: start(), env: cluster }, job: newJob },
  };
}

/** @param {Deployment} deployment @param {Load} load @param {Release} release */
async function roll(deployment, load, release) {
  for (let replaced = 0; replaced < INSTANCES; replaced += 1) {
    await deployment.add(release);
    await deployment.removeOldest(load.drain);
    await load.observe();
  }
}

/** @param {Deployment} deployment */
async function awaitHealth(deployment) {
  const isHealthy = async () => {
    const failure = (await deployment.runOnAll([starling, "status"])).find(({ code }) => code !== 0);
    if (failure) throw new Error(failure.output);
    return true;
  };
  await waitFor("status to be healthy on every instance", isHealthy, 60_000);
}

/** @param {Load} load @param {string} step @param {string} logs */
async function verify(load, step, logs) {
  await load.observe();
  const faults = await load.verify();
  writeFileSync(join(logs, "faults.txt"), [`# ${step}`, ...faults, ""].join("\n"), { flag: "a" });
  check(faults.length === 0, [`${step}: ${faults.length} faults`, ...faults.slice(0, 5)].join("\n  "));
}

/** @param {Deployment} deployment @param {string} language @param {string[]} route @param {string} logs */
async function travel(deployment, language, route, logs) {
  const redis = await deployment.launch("redis", { command: ["redis-server", "--save", "", "--protected-mode", "no"] });
  await redis.program.printed(/Ready to accept/);
  const stages = stagesOf(language, `redis://${redis.machine.address}`);
  let stage = stages[route[0]];
  while (deployment.instances.length < INSTANCES) await deployment.add(stage.web);
  const load = new Load(deployment.url, Number(options.clients), Number(options.interval));
  try {
    let endJob = await load.drive(await deployment.launch("job", stage.job));
    await verify(load, route[0], logs);
    for (const [index, name] of route.slice(1).entries()) {
      const next = stages[name];
      if (next.web !== stage.web || next === stage) await roll(deployment, load, next.web);
      if (next.job !== stage.job) {
        const endOldJob = endJob;
        endJob = await load.drive(await deployment.launch("job", next.job));
        await endOldJob();
      }
      stage = next;
      if (name !== "stock") await awaitHealth(deployment);
      await verify(load, `${route[index]} to ${name}`, logs);
    }
    if (!stage.web.env.REDIS_URL) {
      await redis.program.stop();
      await deployment.restartOldest(stage.web, load.drain);
      await awaitHealth(deployment);
    }
    await endJob();
    await verify(load, redis.program.running ? "the job ends" : "Redis stops and an instance restarts", logs);
  } finally {
    await load.stop();
  }
  const { deliveries, connections, pages } = load.totals;
  console.log(`${deliveries} deliveries on ${connections} connections, and ${pages} pages`);
}

const unknown = positionals.find((name) => !STAGES.includes(name));
if (unknown) throw new Error(`${unknown} is none of the stages ${STAGES.join(", ")}`);
await isolate();
const starling = installed();
for (const language of options.language) {
  const logs = inTree(`target/leave-redis/${language}`);
  rmSync(logs, { recursive: true, force: true });
  mkdirSync(logs, { recursive: true });
  console.log(`\n=== ${language}: logs in ${logs}`);
  const deployment = new Deployment(logs);
  const route = positionals.length > 0 ? positionals : ROUTE;
  await travel(deployment, language, route, logs).catch((error) => check(false, error.message));
  await deployment.close();
}
console.log(`\n${failedChecks()} checks failed`);
process.exit(failedChecks() === 0 ? 0 : 1);
