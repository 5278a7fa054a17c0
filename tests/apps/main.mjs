// `cargo xtask trial apps`: reads the options, runs the trials and reports them. See tests/docs/applications.md.

import { fork } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { cpSync, mkdirSync, mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { availableParallelism, tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { parseArgs } from "node:util";
import { APPLICATIONS, pathOf } from "./catalog.mjs";
import { judge, judgeStock, readSuitability } from "./verdict.mjs";

const CHOICES = {
  apps: Object.keys(APPLICATIONS),
  levels: ["default", "recover", "resume"],
  faults: ["deploy", "kill", "restart"],
  modes: ["start", "line"],
};
const USAGE = `Usage: cargo xtask trial apps [OPTIONS], or STARLING_BIN=FILE node tests/apps/main.mjs [OPTIONS]

  --apps A,B      ${CHOICES.apps.join(", ")} (all)
  --levels A,B    ${CHOICES.levels.join(", ")} (all)
  --faults A,B    ${CHOICES.faults.join(", ")} (all)
  --modes A,B     start: unedited, under starling start; line: a separate worker with the documented lines (start)
  --short         The form of cargo xtask test --all
  --patience S    How many seconds a user waits for one result (30). Raise it on a busy machine
  --jobs N        Trials at a time (twice the number of cores)
  --dir DIR       Where a failed run leaves its logs
  --needs         Print what the selected applications need, and stop

With STARLING_BIN, the command tests that binary instead of building one.`;
const SHORT = { apps: "feathers,boardgame,yjs,nest,flask", levels: "default" };
const DEFAULTS = { modes: "start" };
/** The short form also runs a level that breaks its application, to show that the checks can fail. */
const SHORT_CONTROL = { application: "boardgame", mode: "start", level: "resume", faults: ["deploy"] };

function readOptions() {
  const typed = (type, names) => names.map((name) => [name, { type }]);
  const options = [...typed("string", [...Object.keys(CHOICES), "patience", "jobs", "dir"]), ...typed("boolean", ["short", "needs", "help"])];
  const { values } = parseArgs({ options: Object.fromEntries(options) });
  const list = ([name, choices]) => {
    const chosen = (values[name] ?? (values.short ? SHORT[name] : undefined) ?? DEFAULTS[name])?.split(",") ?? choices;
    if (!chosen.every((choice) => choices.includes(choice))) throw new Error(`--${name} takes a list of ${choices.join(", ")}`);
    return [name, choices.filter((choice) => chosen.includes(choice))];
  };
  const number = (name, fallback) => {
    if (values[name] !== undefined && !/^[1-9]\d*$/.test(values[name])) throw new Error(`--${name} must be a positive whole number`);
    return Number(values[name] ?? fallback);
  };
  const lists = Object.fromEntries(Object.entries(CHOICES).map(list));
  return { ...values, ...lists, patience: 1000 * number("patience", 30), jobs: number("jobs", 2 * availableParallelism()) };
}

/** The trials. That of a stock server precedes those that are compared with it. */
function plan({ apps, levels, faults, modes, short }) {
  const trials = apps.flatMap((application) => {
    const possible = modes.filter((mode) => mode === "start" || APPLICATIONS[application].hasLines);
    const behind = possible.flatMap((mode) => levels.map((level) => ({ application, mode, level, faults })));
    const hasControl = short && application === SHORT_CONTROL.application && faults.includes("deploy") && !levels.includes("resume");
    return behind.length === 0 ? [] : [{ application, mode: "stock", faults }, ...behind, ...(hasControl ? [SHORT_CONTROL] : [])];
  });
  if (trials.length === 0) throw new Error("none of these applications runs in these modes");
  return trials;
}

const nameOf = ({ application, mode, level }) => [application, mode, level].filter(Boolean).join("-");

/** Copies this tree's `starling-worker` among an application's packages, so that it uses that application's socket.io. */
function installWorker(folder) {
  const [source, target] = [pathOf("../../worker/js"), join(pathOf(folder), "node_modules/starling-worker")];
  rmSync(target, { recursive: true, force: true });
  const { files } = JSON.parse(readFileSync(join(source, "package.json"), "utf8"));
  for (const name of ["package.json", ...files]) cpSync(join(source, name), join(target, name), { recursive: true });
}

/** @returns {Promise<import("./verdict.mjs").Result>} */
async function runTrial(/** @type {import("./trial.mjs").Trial} */ trial) {
  mkdirSync(trial.dir);
  const log = openSync(join(trial.dir, "trial.log"), "w");
  const child = fork(pathOf("trial.mjs"), [JSON.stringify(trial)], { stdio: ["ignore", log, log, "ipc"] });
  const result = { outcomes: [] };
  child.on("message", ({ outcome, error }) => (outcome ? result.outcomes.push(outcome) : (result.error = error)));
  const [code, signal] = await once(child, "close");
  if (result.outcomes.length < trial.faults.length) result.error ??= `the trial ended with ${signal ?? code}`;
  return result;
}

/** Returns a function that runs at most `jobs` tasks at a time, in the order of its calls. */
function limiter(jobs) {
  const waiting = [];
  let free = jobs;
  return async (task) => {
    if (free === 0) await new Promise((go) => waiting.push(go));
    else free -= 1;
    return task().finally(() => (waiting.length > 0 ? waiting.shift()() : (free += 1)));
  };
}

async function main() {
  const options = readOptions();
  if (options.help) return console.log(USAGE);
  const trials = plan(options);
  const needs = [...new Set(trials.flatMap(({ application }) => APPLICATIONS[application].needs))];
  if (options.needs) return console.log(needs.join("\n"));

  const suitability = readSuitability(readFileSync(pathOf("../../docs/reference/applications.md"), "utf8"));
  const expected = trials.map(({ application, level }) => level && suitability(APPLICATIONS[application].title, level));
  for (const [kind, folder] of needs.map((need) => need.split(" "))) if (kind === "npm") installWorker(folder);
  const parent = resolve(options.dir ?? tmpdir());
  mkdirSync(parent, { recursive: true });
  const dir = mkdtempSync(join(parent, "starling-apps-"));
  console.log(`${trials.length} trials, ${options.jobs} at a time, in ${dir}`);

  const [limited, secret] = [limiter(options.jobs), randomBytes(32).toString("hex")];
  const results = trials.map((trial) => limited(() => runTrial({ ...trial, patience: options.patience, secret, dir: join(dir, nameOf(trial)) })));
  const counts = { passed: 0, failed: 0 };
  let stock;
  for (const [index, trial] of trials.entries()) {
    const result = await results[index];
    if (trial.mode === "stock") stock = result;
    for (const { passed, text } of result === stock ? judgeStock(stock) : judge(result, stock, trial.level, expected[index])) {
      console.log(`${passed ? "ok    " : "FAILED"} ${nameOf(trial).padEnd(24)} ${text}`);
      counts[passed ? "passed" : "failed"] += 1;
    }
  }
  if (counts.failed === 0) rmSync(dir, { recursive: true, force: true, maxRetries: 5 });
  else console.log(`the logs are in ${dir}`);
  console.log(`${counts.passed} passed, ${counts.failed} failed`);
  process.exitCode = counts.failed === 0 ? 0 : 1;
}

await main().catch((error) => {
  console.error(`apps: ${error.message}`);
  process.exitCode = 1;
});
