// Trials with an application behind the nodes. Each changes the manifests' values and applies them, as the guide does.

import { underLoad } from "../../support/load/recovering.mjs";
import { check, seconds, TIMEOUT_MS, waitFor } from "../../support/report.mjs";

/** @typedef {import("../main.mjs").Trial} Trial */
/** @typedef {import("../installation.mjs").Installation} Installation */
/** @typedef {import("../pods.mjs").Pods} Pods */
/** @typedef {import("../../support/load/load.mjs").Load} Load */

const FIRST = { workers: 2, version: "1" };
/** How long a broken version runs. A pod that became ready would replace an old one after `minReadySeconds`, 5 s. */
const BROKEN_MS = 15_000;

/** @param {Pods} pods */
const uids = (pods) => pods.all().map(({ uid }) => uid);

/**
 * @param {Installation} installation
 * @param {number} ms
 */
function workersRolledOut(installation, ms) {
  return installation.kubectl("rollout", "status", "deployment", `${installation.name}-worker`, `--timeout=${ms}ms`);
}

/**
 * Applies the changes. Waits until exactly the wanted pods run, and every node is linked to every worker.
 * @param {Installation} installation
 * @param {import("../manifests.mjs").Variant} changes
 */
async function deploy(installation, changes) {
  await installation.update(changes);
  await Promise.all([workersRolledOut(installation, TIMEOUT_MS), installation.rolledOut()]);
  await installation.healthy();
}

/**
 * Returns a trial's `run`, which calls `operate` while the application has users, and then checks what they saw.
 * @param {(installation: Installation, load: Load) => Promise<void>} operate
 * @returns {(installation: Installation) => Promise<Load>}
 */
export function withUsers(operate) {
  return (installation) => {
    const { addresses, userCount, folder } = installation;
    return underLoad({ url: `http://${addresses.service.client}`, users: userCount, logs: folder }, (load) => operate(installation, load));
  };
}

/**
 * @param {Load} load
 * @param {string[]} expected
 */
export async function checkVersions(load, expected) {
  const versions = await load.pages.versions();
  check(versions.join() === expected.join(), `pages came from the versions ${versions}`);
}

/**
 * Applies a version with a defect, and checks that its rollout stalls while the old workers stay ready.
 * @param {Installation} installation
 * @param {string} version
 */
async function deployBroken(installation, version) {
  const { workers } = installation;
  const ready = () => workers.all().flatMap((pod) => (pod.ready ? pod.uid : []));
  const [known, before] = [uids(workers), ready()];
  await installation.update({ version });
  const hasStarted = ({ uid, container, restarts }) => !known.includes(uid) && (container || restarts > 0);
  await waitFor(`the ${version} version to start`, () => workers.all().some(hasStarted));
  const outcome = await workersRolledOut(installation, BROKEN_MS).catch((error) => error.message);
  const hasStalled = outcome.includes("timed out") && ready().join() === before.join();
  check(hasStalled, `the ${version} version replaces no worker in ${seconds(BROKEN_MS)}`);
}

/** @type {Trial} */
export const newVersion = {
  name: "workers-deploy",
  summary: "new versions replace two workers, and then a single one",
  install: FIRST,
  run: withUsers(async (installation, load) => {
    for (const changes of [{ version: "2" }, { workers: 1 }, { version: "3" }]) await deploy(installation, changes);
    await checkVersions(load, ["1", "2", "3"]);
  }),
};

/** @type {Trial} */
export const broken = {
  name: "workers-broken",
  summary: "versions that crash, never become ready or serve no pages replace no worker",
  install: FIRST,
  run: withUsers(async (installation, load) => {
    await deployBroken(installation, "crashing");
    await deployBroken(installation, "unready");
    check(load.reconnects === 0, "no client has had to reconnect");
    // This one does serve sockets, so its clients reconnect when it is replaced.
    await deployBroken(installation, "pageless");
    const failed = new Set(installation.workers.takeFailures().map(({ pod }) => pod));
    check(failed.size === 1, `one pod has crashed: ${[...failed]}`);
    await deploy(installation, { version: "2" });
    await checkVersions(load, ["1", "2"]);
  }),
};

/** @type {Trial} */
export const roll = {
  name: "workers-roll",
  summary: "the nodes are replaced, and then the nodes and the workers together",
  install: FIRST,
  run: withUsers(async (installation, load) => {
    const all = () => [installation.pods, installation.workers].flatMap(uids);
    for (const changes of [{ image: "next" }, { image: "current", version: "2" }]) {
      const old = all();
      await deploy(installation, changes);
      const kept = all().filter((uid) => old.includes(uid)).length;
      check(kept === (changes.version ? 0 : FIRST.workers), `${old.length - kept} of ${old.length} pods were replaced`);
    }
    await checkVersions(load, ["1", "2"]);
  }),
};

/** @type {Trial} */
export const scale = {
  name: "workers-scale",
  summary: "two workers and three nodes become four and five, and then one and three",
  install: FIRST,
  run: withUsers(async (installation) => {
    await deploy(installation, { workers: 4, nodes: 5 });
    await installation.cli("rebalance", "--over=5", "--wait");
    const added = (await installation.metric("starling_connections")).slice(3);
    check(Math.min(...added) > 0, `the added nodes have clients to drain: ${added}`);
    await deploy(installation, { workers: 1, nodes: 3 });
  }),
};
