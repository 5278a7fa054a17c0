// The trials of `cargo xtask k8s`, which passes `list`, `select NAME...`, or `run SETTINGS` with the settings as JSON.
//
// Consecutive trials without an `install` of their own share one installation, which is replaced after a failure.

import { mkdirSync, rmSync } from "node:fs";
import { Cluster } from "./cluster.mjs";
import { Installation } from "./installation.mjs";
import { check, failedChecks, seconds } from "../support/report.mjs";
import * as faults from "./trials/faults.mjs";
import * as images from "./trials/images.mjs";
import * as scaling from "./trials/scaling.mjs";
import * as settings from "./trials/settings.mjs";
import * as startup from "./trials/startup.mjs";
import * as updates from "./trials/updates.mjs";
import * as workers from "./trials/workers.mjs";
import { Unedited } from "./unedited.mjs";

/**
 * @typedef {{ history: number, clients: number, rate: number, pauseMax: number }} Load
 *
 * @typedef {object} Settings What xtask/src/k8s.rs passes.
 * @property {Load & { names: string[], from: "chart" | "local" | "production" }} trials
 * @property {import("./cluster.mjs").Access} cluster
 * @property {string} chaos The program with the clients and the checker.
 * @property {string} helm
 * @property {string} folder For logs and records.
 * @property {string} releasedCommit
 *
 * @typedef {object} Trial
 * @property {string} name
 * @property {string} summary
 * @property {boolean} [needsMachine] It needs root on the cluster's node.
 * @property {import("./manifests.mjs").Variant | import("./unedited.mjs").Release} [install] Its own installation.
 * @property {(installation: Installation) => Promise<unknown>} run
 */

/** @type {Trial[]} */
const TRIALS = [
  startup.cold,
  startup.prefix,
  startup.grace,
  startup.badConfig,
  startup.pod,
  scaling.scale,
  updates.roll,
  faults.kill,
  faults.crash,
  faults.memory,
  faults.eviction,
  faults.lostVolume,
  faults.partition,
  scaling.zero,
  faults.dnsCache,
  settings.reload,
  settings.keyRotation,
  // These two leave an autoscaler behind, so they are the last on the shared installation.
  scaling.addAutoscaler,
  scaling.autoscale,
  settings.certificate,
  faults.redis,
  updates.upgrade,
  // xtask/src/k8s/application.rs selects the images of these by their names.
  workers.newVersion,
  workers.broken,
  workers.roll,
  workers.scale,
  ...images.trials,
];

/** @param {string[]} names */
function select(names) {
  const unknown = names.filter((name) => !TRIALS.some((trial) => trial.name === name));
  if (unknown.length > 0) throw new Error(`no trial is called ${unknown.join(" or ")}: see --list`);
  return TRIALS.filter((trial) => names.length === 0 || names.includes(trial.name));
}

/**
 * Why this cluster cannot run the trial, if it cannot.
 * @param {Trial} trial
 * @param {Settings} settings
 */
function obstacle(trial, { cluster }) {
  if (trial.needsMachine && !cluster.own) return "it needs root on the node, so it cannot run with --kubeconfig";
  if (trial.install?.released && !cluster.images.released) return "it needs --released-image";
  const { workers, runtime } = trial.install ?? {};
  if ((workers || runtime) && !cluster.images.application) return "it needs the built-in cluster's images";
  if (runtime === "musl" && !cluster.isStatic) return "it needs a static server as --binary";
  return undefined;
}

/**
 * Runs the trials, and returns whether none failed. A trial that was requested by name fails if it cannot run.
 * @param {Cluster} cluster
 * @param {Settings} settings
 */
async function run(cluster, settings) {
  const began = performance.now();
  const outcomes = { passed: [], failed: [], skipped: [] };
  /** @type {Installation | undefined} */
  let installation;
  const uninstall = async () => {
    await installation?.remove();
    installation = undefined;
  };
  for (const trial of select(settings.trials.names)) {
    console.log(`\n=== ${trial.name}: ${trial.summary}`);
    const [start, failedBefore, reason] = [performance.now(), failedChecks(), obstacle(trial, settings)];
    if (reason) {
      console.log(`not run: ${reason}`);
      outcomes[settings.trials.names.length > 0 ? "failed" : "skipped"].push(trial.name);
      continue;
    }
    try {
      if (trial.install) await uninstall();
      if (!installation) {
        const Kind = trial.install?.runtime ? Unedited : Installation;
        installation = new Kind(cluster, settings, trial.name);
        await installation.install(trial.install ?? {});
      }
      await trial.run(installation);
      await installation.verify();
    } catch (error) {
      check(false, error.message);
    }
    const passed = failedChecks() === failedBefore;
    outcomes[passed ? "passed" : "failed"].push(trial.name);
    if (!passed) await installation?.saveState();
    console.log(`${trial.name} ${passed ? "passed" : "FAILED"} in ${seconds(performance.now() - start)}`);
    if (!passed || trial.install) await uninstall();
  }
  await uninstall();
  console.log(`\nLogs and records are in ${settings.folder}.`);
  for (const kind of ["skipped", "failed"]) {
    if (outcomes[kind].length > 0) console.log(`${kind}: ${outcomes[kind].join(", ")}`);
  }
  const totals = Object.entries(outcomes).map(([kind, names]) => `${names.length} ${kind}`);
  console.log(`${totals.join(", ")} in ${seconds(performance.now() - began)}`);
  return outcomes.failed.length === 0;
}

/** @param {Settings} settings */
async function runAndCleanUp(settings) {
  rmSync(settings.folder, { recursive: true, force: true });
  mkdirSync(settings.folder, { recursive: true });
  const cluster = new Cluster(settings.cluster);
  const interrupted = new Promise((_, reject) => {
    for (const event of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(event, () => reject(new Error("interrupted")));
    process.on("uncaughtException", reject);
  });
  try {
    return await Promise.race([cluster.connect().then(() => run(cluster, settings)), interrupted]);
  } finally {
    cluster.close();
  }
}

const [action, ...rest] = process.argv.slice(2);
try {
  if (action === "run") process.exit((await runAndCleanUp(JSON.parse(rest[0]))) ? 0 : 1);
  for (const { name, summary } of select(rest)) console.log(action === "list" ? `${name.padEnd(17)}${summary}` : name);
} catch (error) {
  console.error(error.message);
  process.exit(1);
}
