// Drives a deployment with `loadtest`, and derives the results from its reports.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { pathOf } from "./catalog.mjs";
import { TARGET } from "./deployment.mjs";

/**
 * @typedef {import("./catalog.mjs").Application} Application
 * @typedef {import("./deployment.mjs").Deployment} Deployment
 * @typedef {Record<string, any>} Step One measurement of a report; docs/reference/loadtest.schema.json has its fields.
 */

/** The exit codes of runs that have a report: passed, invalid and failed. */
const REPORTED = [0, 98, 99];
const P99_MS = 100;
/** The users rise by `factor` until the p99 is `overloadMs`, which must outlast a full garbage collection in all instances. */
const FINE = { factor: 1.12, duration: "3s", overloadMs: 1000 };
const COARSE = { factor: 1.5, duration: "2s", overloadMs: 500 };
/** Every journey has whole groups with a multiple of this. */
const GROUPS = 10;
/** nginx needs two descriptors for each user, and many machines allow a process 20,000. */
const USERS_MAX = 9500;
/** The steps of the preset `baseline`, with further ones in its gaps, as shares of its largest. */
const BASELINE = [1500, 2500, 3500, 5000, 7500, 10_000, 12_500, 15_000, 17_500].map((members) => members / 17_500);

/** @type {(numbers: number[]) => number} */
const sum = (numbers) => numbers.reduce((total, number) => total + number, 0);
/** @type {(users: number) => number} */
const inGroups = (users) => GROUPS * Math.ceil(users / GROUPS);
/** @type {(step: Step) => string[]} */
const failures = ({ checks }) => checks.filter(({ passed }) => !passed).map(({ expectation, value }) => `${expectation} (${value})`);
/** @type {(application: Application) => string} */
const journeyOf = ({ folder }) => pathOf(`${folder}/journey.toml`);

/**
 * Runs a scenario, and prints a line for each step. A server process that ends meanwhile is an error.
 * @param {Deployment} deployment @param {string[]} words
 * @returns {Promise<{steps: Step[], timeline: Record<string, any>}>}
 */
async function run(deployment, words) {
  const pids = deployment.processes.flatMap(({ pid }) => ["--server-pid", String(pid)]);
  const all = ["run", ...words, ...pids, "--target", `http://${TARGET}`, "--procs", "1", "--json", "-"];
  const { code = 0, stdout, stderr } = await promisify(execFile)(process.env.LOADTEST_BIN, all, { maxBuffer: 64 << 20 }).catch((error) => error);
  assert.ok(REPORTED.includes(code), `loadtest ended with ${code}\n${stderr}`);
  const report = JSON.parse(stdout);
  for (const step of report.steps) {
    assert.ok(step.server, `a server process ended with ${step.members} users`);
    const reasons = step.journey?.steps.flatMap((it) => Object.keys(it.failures)) ?? [];
    const figures = `${step.members} users: p99 ${Math.round(step.latency.deliver.p99_ms)} ms, ${step.server.cores.toFixed(2)} cores`;
    console.error([figures, ...failures(step), ...reasons].join("; "));
  }
  return report;
}

/**
 * The largest step that passes, and the one after it.
 * @param {Step[]} steps @param {number} p99Ms
 */
function limitOf(steps, p99Ms) {
  const index = steps.findLastIndex((step) => failures(step).length === 0 && step.latency.deliver.p99_ms < p99Ms);
  const [held, failed] = [steps[index], steps[index + 1]];
  // The generator's own delay is part of each latency. It matters if the step might have passed without it.
  const isLate = ({ latency, generator }) => latency.deliver.p99_ms - generator.slip.p99_ms < p99Ms || generator.cores[0] > 0.95;
  const late = failed !== undefined && failed.generator.invalid.length > 0 && isLate(failed);
  return { held: held?.members ?? 0, failed: failed?.members, p99: held?.latency.deliver.p99_ms, bytes: held?.server.rss_bytes, late };
}

/**
 * The servers' CPU milliseconds for each message of these users, in all and by role. Their sign-ins are left out.
 * @param {Deployment} deployment @param {Application} application @param {number} users
 */
export async function cost(deployment, application, users) {
  const plan = `0..${inGroups(users)}@1s, hold 2s, hold 6s`;
  const { steps: [signIns, step], timeline } = await run(deployment, [journeyOf(application), "--plan", plan]);
  assert.deepEqual([...Object.keys(signIns.connect_failures), ...failures(step)], []);
  const total = (1000 * step.server.cpu_seconds) / step.sent;
  const [start, end] = step.span_s;
  const seconds = timeline.seconds.filter(({ at_s }) => at_s > start + 1 && at_s <= end);
  const used = deployment.processes.map(({ role }, index) => ({ role, cores: sum(seconds.map(({ nodes }) => nodes[index].cores ?? 0)) }));
  const ms = { total, application: 0, node: 0, redis: 0, nginx: 0 };
  for (const { role, cores } of used) ms[role] += (total * cores) / sum(used.map((it) => it.cores));
  return { ms, cores: step.server.cores };
}

/**
 * Adds users in stairs, from `first`, until the servers are overloaded.
 * @param {Deployment} deployment @param {Application} application @param {number} first @param {number} most
 * @param {{factor: number, duration: string, overloadMs: number}} staircase
 */
async function climb(deployment, application, first, most, { factor, duration, overloadMs }) {
  const stairs = [inGroups(Math.min(first, most))];
  while (stairs.at(-1) * factor <= most) stairs.push(inGroups(stairs.at(-1) * factor));
  const words = ["--members", stairs.join(), "--duration", duration, "--expect", `deliver.p99<${overloadMs}ms`];
  return limitOf((await run(deployment, [journeyOf(application), ...words])).steps, P99_MS);
}

/**
 * The most users within the p99. Coarse stairs from `users` warm the servers up, and find the start of the fine ones.
 * @param {Deployment} deployment @param {Application} application @param {number} users @param {number} [most]
 */
export async function capacity(deployment, application, users, most = USERS_MAX) {
  const factor = COARSE.factor ** (application.writesToAll ? 0.5 : 1);
  const rough = await climb(deployment, application, users, most, { ...COARSE, factor });
  for (let first = rough.held || users; ; first /= FINE.factor ** 3) {
    const limit = await climb(deployment, application, first, most, FINE);
    if (limit.held > 0 || first <= GROUPS) return limit;
  }
}

/**
 * The most members of one room that meet the expectations of `loadtest run baseline`.
 * @param {Deployment} deployment @param {number} most @param {string} duration of each step
 */
export async function baseline(deployment, most, duration) {
  const members = BASELINE.map((share) => Math.round(share * most)).join();
  const { steps } = await run(deployment, ["baseline", "--dialect", "emit:join,publish", "--members", members, "--duration", duration]);
  return limitOf(steps, 500);
}
