// `cargo xtask chaos workers`: reads the options, runs a trial and reports it. See docs/testing/chaos.md.

import { fork } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { starling } from "../lib/cluster.mjs";
import { report } from "./report.mjs";
import { STEPS, named, randomPlan, upgradePlan } from "./steps.mjs";
import { Trial } from "./trial.mjs";

const USAGE = `Usage: cargo xtask chaos workers [OPTIONS], or STARLING_BIN=FILE node xtask/e2e/workers/main.mjs [OPTIONS]

  --language js|python  The workers' language (js). PYTHON names an interpreter that has python-socketio
  --seed N              The order of the steps, and their targets (1)
  --clients N           (1000)
  --steps N             The number of steps (each kind once)
  --kinds A,B           Run these steps instead: ${Object.keys(STEPS).join(", ")}
  --short               The form of cargo xtask test: 30 clients, a few steps, and --in-flight 3000
  --in-flight MS        How long an event may be on its way (1000). Raise it on a busy machine
  --upgrade             First replace the nodes of RELEASED_BIN and the workers of RELEASED_WORKERS, a built worker/ folder
  --order ORDER         Upgrade only nodes-first, or only workers-first
  --dir DIR             Where a failed trial leaves its folder of logs and records
  --check FILE          Check a record.json again instead of running a trial
  --examples N          Examples for each kind of violation in a step (2)

WORKER_PACKAGES names a built worker/ folder to test instead of this tree's.`;
const SHORT = "replace-worker,kill-worker,silent-drop,remove-offline,kill-node";
const AFTER_UPGRADE = "deploy,kill-worker,drop";
const ORDERS = ["nodes-first", "workers-first"];
/** Each tick of traffic reaches one group, so the load hardly depends on the number of clients. */
const GROUP_SIZE = 25;

const typed = (type, names) => names.map((name) => [name, { type }]);
const strings = ["language", "seed", "clients", "steps", "kinds", "in-flight", "order", "dir", "check", "examples"];
const { values } = parseArgs({ options: Object.fromEntries([...typed("string", strings), ...typed("boolean", ["short", "upgrade", "help"])]) });

function number(name, fallback) {
  if (values[name] === undefined) return fallback;
  if (!/^\d+$/.test(values[name])) throw new Error(`--${name} must be a whole number`);
  return Number(values[name]);
}

function choice(name, choices) {
  const value = values[name] ?? choices[0];
  if (!choices.includes(value)) throw new Error(`--${name} must be ${choices.join(" or ")}`);
  return value;
}

function released() {
  const { RELEASED_BIN, RELEASED_WORKERS } = process.env;
  if (!RELEASED_BIN || !RELEASED_WORKERS) throw new Error("--upgrade needs RELEASED_BIN and RELEASED_WORKERS");
  return { binary: resolve(RELEASED_BIN), packages: resolve(RELEASED_WORKERS) };
}

async function runTrial() {
  const [language, seed, clients] = [choice("language", ["js", "python"]), number("seed", 1), number("clients", values.short ? 30 : 1000)];
  const recovery = language === "js";
  const kinds = values.kinds ?? (values.steps ? undefined : (values.upgrade && AFTER_UPGRADE) || (values.short && SHORT));
  const plan = kinds ? named(kinds.split(","), recovery) : randomPlan(seed, number("steps"), recovery);
  if (values.upgrade) plan.unshift(...upgradePlan(choice("order", ORDERS)));
  const packages = resolve(process.env.WORKER_PACKAGES ?? fileURLToPath(new URL("../../../worker", import.meta.url)));
  const current = { binary: starling(), packages };
  const first = values.upgrade ? released() : current;
  const inFlight = number("in-flight", values.short ? 3000 : 1000);
  const parent = resolve(values.dir ?? tmpdir());
  mkdirSync(parent, { recursive: true });
  const dir = mkdtempSync(join(parent, "starling-workers-"));
  console.log(`${language} workers, ${clients} clients, seed ${seed}${values.upgrade ? `, ${values.order}` : ""}, in ${dir}`);
  const [groups, python] = [Math.max(6, Math.ceil(clients / GROUP_SIZE)), process.env.PYTHON ?? "python3"];
  const trial = new Trial({ language, recovery, python, seed, clients, groups, current, inFlight, closeWindow: 2000, dir });
  const record = await trial.run(first, plan);
  if (report(record, number("examples", 2))) {
    // This listener runs after those that kill the processes.
    process.once("exit", () => rmSync(dir, { recursive: true, force: true, maxRetries: 5 }));
    return true;
  }
  writeFileSync(join(dir, "record.json"), JSON.stringify(record));
  console.log(`the logs and record.json are in ${dir}\nto repeat: cargo xtask chaos workers ${process.argv.slice(2).join(" ")}`);
  return false;
}

/** Runs each order in a process of its own, whose exit ends its clients, nodes and workers. */
async function runBothOrders() {
  let passed = true;
  for (const order of ORDERS) {
    const child = fork(process.argv[1], [...process.argv.slice(2), "--order", order]);
    process.once("exit", () => child.kill());
    const [code] = await once(child, "exit");
    passed &&= code === 0;
  }
  return passed;
}

let passed = true;
if (values.help) console.log(USAGE);
else if (values.check) passed = report(JSON.parse(readFileSync(values.check, "utf8")), number("examples", 2));
else passed = await (values.upgrade && !values.order ? runBothOrders() : runTrial());
process.stdout.write("", () => process.exit(passed ? 0 : 1));
