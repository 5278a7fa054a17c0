// `cargo xtask chaos workers --machines`: counts the clients of other machines that one machine's fault touches.
// See tests/docs/chaos.md.

import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { parseArgs } from "node:util";
import { isolate } from "../../support/machines.mjs";
import { check, failedChecks, seconds } from "../../support/report.mjs";
import { pause } from "../../support/wait.mjs";
import { bridgeLeader, safeToLoseOne } from "./admin.mjs";
import { FAULTS } from "./faults.mjs";
import { Scene } from "./scene.mjs";
import { Setup, SETUPS } from "./setups.mjs";

const USAGE = `Usage: cargo xtask chaos workers --machines [OPTIONS]

  --language A,B  js or python (both)
  --setup A,B     ${SETUPS.join(", ")} (all)
  --faults A,B    ${Object.keys(FAULTS).join(", ")} (all)
  --recover       The workers recover sessions
  --clients N     On each machine (10)
  --tick MS       The time between two events of each job (125). Raise it on a busy machine
  --late MS       The delay from which an ack, a broadcast or an emitter's event has touched its client (2000)
  --failover MS   The same for a job whose node, room owner or bridge leader can be on the faulty machine (6000)
  --dir DIR       Where a failed trial leaves its logs`;
const MACHINES = 4;
const BEFORE_MS = 2_000;
const AFTER_MS = 5_000;
/** The kinds of events that never pass through the faulty machine. */
const DIRECT = ["ack", "broadcast", "emitter"];

const text = (fallback) => ({ type: "string", default: fallback });
const flag = { type: "boolean", default: false };
const { values: options } = parseArgs({
  options: {
    language: text(),
    setup: text(),
    faults: text(),
    clients: text("10"),
    tick: text("125"),
    late: text("2000"),
    failover: text("6000"),
    dir: text(tmpdir()),
    recover: flag,
    machines: flag,
    help: flag,
  },
});

/** @param {string} name @param {string[]} choices @returns {string[]} */
function list(name, choices) {
  const values = options[name]?.split(",") ?? choices;
  if (values.some((value) => !choices.includes(value))) throw new Error(`--${name} takes ${choices.join(", ")}`);
  return values;
}

/** @param {string} name */
function number(name) {
  if (!/^[1-9]\d*$/.test(options[name])) throw new Error(`--${name} must be a positive whole number`);
  return Number(options[name]);
}

const [languages, setups, faults] = [list("language", ["js", "python"]), list("setup", SETUPS), list("faults", Object.keys(FAULTS))];
const [clients, tickMs, lateMs, failoverMs] = ["clients", "tick", "late", "failover"].map(number);

/** Waits for the last events, and reports which bystanders the fault has touched. @param {string} fault @param {Scene} scene */
async function report(fault, scene) {
  const { bystanders, load, setup } = scene;
  load.quiet();
  const findings = await load.verify(bystanders.filter((user) => !user.wasDisconnected));
  const failures = findings.filter((finding) => finding.fault === "failed");
  const delaysOf = ({ name }) => load.checker.delays(name);
  const troublesOf = (user) => [
    ...(user.wasDisconnected ? ["disconnected"] : []),
    ...new Set(findings.filter((finding) => finding.user === user.name).map((finding) => `${finding.fault} ${finding.kind}`)),
    ...[...delaysOf(user)].filter(([kind, ms]) => ms >= (DIRECT.includes(kind) ? lateMs : failoverMs)).map(([kind]) => `late ${kind}`),
  ];
  const touched = bystanders.filter((user) => troublesOf(user).length > 0);
  // Only `start` keeps a client's worker on the machine of its node.
  const guarded = bystanders.filter((user) => setup.name === "start" || !scene.dependsOnFaulty(user));
  const troubles = guarded.flatMap(troublesOf);
  const share = `${touched.length} of ${bystanders.length} bystanders (${Math.round((100 * touched.length) / bystanders.length)} %)`;
  const dependent = touched.filter((user) => scene.dependsOnFaulty(user)).length;
  const counts = [...new Set(troubles)].map((trouble) => `; ${trouble}: ${troubles.filter((each) => each === trouble).length}`);
  check(troubles.length === 0, `${fault} touched ${share}, ${dependent} with a worker on that machine${counts.join("")}`);
  if (failures.length > 0) check(false, `${failures.length} calls of jobs failed: ${failures[0].detail}`);
  const kinds = [...new Set(guarded.flatMap((user) => [...delaysOf(user).keys()]))].sort();
  const longest = (kind) => Math.max(...guarded.map((user) => delaysOf(user).get(kind) ?? 0));
  console.log(`    longest delays: ${kinds.map((kind) => `${kind} ${seconds(longest(kind))}`).join(", ")}`);
}

/** @param {Setup} setup */
async function runFaults(setup) {
  const { service } = setup;
  await service.startRedis();
  while (service.instances.length < MACHINES) await setup.add();
  for (const fault of faults) {
    await safeToLoseOne(service);
    // The bridge loses messages when its leader fails, but a slow leader must hand over without loss.
    const leader = await bridgeLeader(service);
    const faulty = fault === "slow" ? leader : service.instances.findLast((instance) => instance !== leader);
    const scene = new Scene(setup, faulty);
    try {
      await scene.connect(service.instances, clients);
      await scene.start(tickMs);
      await pause(BEFORE_MS);
      await FAULTS[fault](scene);
      await pause(AFTER_MS);
      await report(fault, scene);
    } finally {
      await scene.close();
    }
  }
}

/** Returns whether the trial passed. @param {string} name @param {string} language */
async function runTrial(name, language) {
  mkdirSync(options.dir, { recursive: true });
  const logs = mkdtempSync(join(resolve(options.dir), "starling-machines-"));
  console.log(`\n=== ${name}, ${language}: logs in ${logs}`);
  const failedBefore = failedChecks();
  const setup = new Setup(name, { language: language === "js" ? "node" : language, recover: options.recover, logs });
  await runFaults(setup).catch((error) => check(false, error.message));
  await setup.service.close();
  const passed = failedChecks() === failedBefore;
  if (passed) process.once("exit", () => rmSync(logs, { recursive: true }));
  return passed;
}

if (options.help) {
  console.log(USAGE);
  process.exit(0);
}
await isolate();
// `chaos workers` takes the interpreter from PYTHON.
process.env.WORKER_PYTHON = process.env.PYTHON ?? process.env.WORKER_PYTHON ?? "python3";
const totals = { passed: 0, failed: 0 };
for (const setup of setups) {
  for (const language of languages) totals[(await runTrial(setup, language)) ? "passed" : "failed"] += 1;
}
console.log(`\n${totals.passed} passed, ${totals.failed} failed`);
process.exit(totals.failed === 0 ? 0 : 1);
