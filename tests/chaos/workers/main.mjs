// `cargo xtask chaos workers`: runs the trials that the options name, and reports them. See tests/docs/chaos.md.

import { fork } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { starling } from "../../support/cluster.mjs";
import { ORDERS, Options, USAGE } from "./options.mjs";
import { report } from "./report.mjs";
import { named, randomPlan, rolloutPlan } from "./steps.mjs";
import { Trial } from "./trial.mjs";

const AFTER_UPGRADE = "drop,deploy,kill-worker,restart-node";
/** Each tick of traffic reaches one group, so the load hardly depends on the number of clients. */
const GROUP_SIZE = 25;

const options = new Options(process.argv.slice(2));

function released() {
  const { RELEASED_BIN, RELEASED_WORKERS } = process.env;
  if (!RELEASED_BIN || !RELEASED_WORKERS) throw new Error("--upgrade needs RELEASED_BIN and RELEASED_WORKERS");
  return { binary: resolve(RELEASED_BIN), packages: resolve(RELEASED_WORKERS) };
}

async function runTrial() {
  const [seed, clients, upgrade] = [options.number("seed", 1), options.number("clients", 1000), options.get("upgrade")];
  const setup = { ...options.setup(), nodes: 3, tick: options.number("tick", 100), groups: Math.max(6, Math.ceil(clients / GROUP_SIZE)) };
  const packages = resolve(process.env.WORKER_PACKAGES ?? fileURLToPath(new URL("../../../worker", import.meta.url)));
  const current = { binary: starling(), packages };
  const first = upgrade ? released() : current;
  const kinds = options.get("kinds") ?? (upgrade && !options.get("steps") ? AFTER_UPGRADE : undefined);
  const plan = kinds ? named(kinds.split(","), setup) : randomPlan(seed, options.number("steps"), setup);
  if (upgrade) {
    const parts = setup.separate ? ORDERS[options.choice("order", Object.keys(ORDERS))] : ["instance"];
    plan.unshift(...rolloutPlan("upgrade", parts, current));
    plan.push(...rolloutPlan("roll-back", parts.toReversed(), first));
  }
  const parent = resolve(options.get("dir") ?? tmpdir());
  mkdirSync(parent, { recursive: true });
  const dir = mkdtempSync(join(parent, "starling-workers-"));
  console.log(`${setup.language} ${setup.separate ? "workers" : "instances"}, ${clients} clients, seed ${seed}, in ${dir}: ${options}`);
  const [python, inFlight] = [process.env.PYTHON ?? "python3", options.number("in-flight", 1000)];
  const breaksLinks = plan.some((step) => step.breaksLinks);
  const record = await new Trial({ ...setup, breaksLinks, python, seed, clients, current, inFlight, closeWindow: 2000, dir }).run(first, plan);
  if (report(record, options.number("examples", 2))) {
    // This listener runs after those that kill the processes.
    process.once("exit", () => rmSync(dir, { recursive: true, force: true, maxRetries: 5 }));
    return true;
  }
  writeFileSync(join(dir, "record.json"), JSON.stringify(record));
  console.log(`the logs and record.json are in ${dir}\nto repeat: cargo xtask chaos workers ${options}`);
  return false;
}

/** Runs each trial in a process of its own, whose exit ends its clients, nodes and workers. */
async function runEach(trials) {
  let passed = true;
  for (const words of trials) {
    const child = fork(process.argv[1], words);
    process.once("exit", () => child.kill());
    const [code] = await once(child, "exit");
    passed &&= code === 0;
  }
  return passed;
}

let passed = true;
if (options.get("help")) console.log(USAGE);
else if (options.get("check")) passed = report(JSON.parse(readFileSync(options.get("check"), "utf8")), options.number("examples", 2));
else passed = await (options.expand() ? runEach(options.expand()) : runTrial());
process.stdout.write("", () => process.exit(passed ? 0 : 1));
