// The steps of a trial, and the seeded plans that are made of them. Each step ends with three nodes and three workers.

import { createHash } from "node:crypto";
import { pause, until } from "../lib/wait.mjs";
import { WAIT_MS } from "./fleet.mjs";

/** Returns a function that shuffles a list, in a sequence that depends only on the seed. */
export function shuffler(seed) {
  let count = 0;
  const next = () => createHash("sha256").update(`${seed} ${count++}`).digest().readUInt32BE();
  return (list) => list.map((item) => [next(), item]).sort(([a], [b]) => a - b).map(([, item]) => item);
}

async function replaceWorker({ fleet }, worker) {
  await fleet.startWorker();
  await fleet.stop(worker);
}

async function deploy(trial) {
  for (const worker of trial.fleet.workers) await replaceWorker(trial, worker);
}

async function killWorker(trial) {
  await trial.fleet.kill(trial.oneOf(trial.fleet.workers));
  await trial.fleet.startWorker();
}

/** Starts a node while new clients try to connect to it, so that they arrive as early as it admits them. */
async function startNode(trial, node) {
  for (const client of trial.someClients()) client.open(node);
  await trial.fleet.startNode(node);
}

/** Ends a node with `end`, and starts it again when the other nodes serve its clients. */
async function replaceNode(trial, end, node = trial.oneOf(trial.fleet.nodes)) {
  await end(node);
  await trial.served();
  await startNode(trial, node);
}

/** Keeps clients offline while `during` runs. With `silent`, their nodes do not see the connections end. */
async function offline(trial, clients, during, silent = false) {
  const outage = async () => {
    if (silent) {
      clients.forEach(({ network }) => network.silence());
      await pause(700);
    }
    clients.forEach(({ network }) => network.cut());
    await until(() => clients.every(({ node }) => !node), WAIT_MS, () => "the clients to notice the outage");
    await during();
    clients.forEach(({ network }) => network.restore());
  };
  const done = Promise.resolve().then(outage);
  await Promise.all(clients.map((client) => trial.fleet.fault("drop", client, () => done)));
}

async function removeOffline(trial) {
  const { fleet } = trial;
  const clients = trial.someClients().filter(({ record }) => record.group !== null);
  await offline(trial, clients, async () => {
    await pause(300);
    for (const [index, client] of clients.entries()) {
      const command = { command: index % 2 ? "kick" : "leave", client: client.name, room: `room:${client.record.group}` };
      await fleet.fault(command.command, client, () => fleet.command(trial.oneOf(fleet.workers), command));
    }
    await pause(trial.inFlight);
  });
}

async function scaleWorkers(trial) {
  const { fleet } = trial;
  const [old, added] = [trial.oneOf(fleet.workers), await fleet.startWorker()];
  const hasClients = async () => (await fleet.linksOf(added)).some(({ connections }) => connections > 0);
  await until(hasClients, WAIT_MS, () => `connections to move to ${added.name}`).catch((error) => trial.fail("not-spread", error));
  await fleet.stop(old);
}

async function loseWorker(trial) {
  const { fleet } = trial;
  const worker = trial.oneOf(fleet.workers);
  const isUnlinked = async () => (await fleet.linksOf(worker)).length === 0;
  await fleet.lose(worker, () => until(isUnlinked, WAIT_MS, () => `the nodes to end the links of ${worker.name}`));
  await fleet.startWorker();
}

async function restartAllWorkers({ fleet }) {
  const { workers } = fleet;
  await Promise.all(workers.map((worker) => fleet.stop(worker)));
  await pause(1000);
  await Promise.all(workers.map(() => fleet.startWorker()));
}

async function scaleNodes(trial) {
  const node = trial.fleet.spare;
  await startNode(trial, node);
  await trial.settle();
  await trial.fleet.stop(node);
}

const killNodeAnd = (other) => (trial) => replaceNode(trial, (node) => Promise.all([trial.fleet.kill(node), other(trial)]));

/** `double` marks two faults at once, after which a session need not recover. `recovery` steps need Node.js workers. */
export const STEPS = {
  traffic: { run: (trial) => pause(2000 + trial.inFlight) },
  deploy: { run: deploy },
  "replace-worker": { run: (trial) => replaceWorker(trial, trial.oneOf(trial.fleet.workers)) },
  "kill-worker": { run: killWorker },
  "freeze-worker": { run: (trial) => trial.fleet.freeze(trial.oneOf(trial.fleet.workers), () => pause(3000)) },
  "lose-worker": { run: loseWorker },
  "scale-workers": { run: scaleWorkers },
  "no-worker": { run: (trial) => offline(trial, trial.someClients(), () => restartAllWorkers(trial)) },
  "restart-node": { run: (trial) => replaceNode(trial, (node) => trial.fleet.stop(node)) },
  "kill-node": { run: (trial) => replaceNode(trial, (node) => trial.fleet.kill(node)) },
  "freeze-node": { run: (trial) => trial.fleet.freeze(trial.oneOf(trial.fleet.nodes), () => pause(trial.oneOf([1500, 4000, 7000]))) },
  "lose-node": { run: (trial) => replaceNode(trial, (node) => trial.fleet.lose(node, () => trial.served())) },
  "scale-nodes": { run: scaleNodes },
  drop: { run: (trial) => offline(trial, trial.someClients(), () => pause(1000)) },
  "silent-drop": { run: (trial) => offline(trial, trial.someClients(), () => {}, true) },
  "remove-offline": { recovery: true, run: removeOffline },
  "drop+kill-worker": { run: (trial) => offline(trial, trial.someClients(), () => killWorker(trial)) },
  "drop+kill-node": { run: (trial) => replaceNode(trial, (node) => offline(trial, trial.someClients(), () => trial.fleet.kill(node))) },
  "kill-node+kill-worker": { double: true, run: killNodeAnd(killWorker) },
  "kill-node+deploy": { double: true, run: killNodeAnd(deploy) },
  "freeze-node+kill-worker": {
    double: true,
    run: (trial) => trial.fleet.freeze(trial.oneOf(trial.fleet.nodes), () => Promise.all([killWorker(trial), pause(4000)])),
  },
};

/** The steps with these names that apply to the workers' language. */
export function named(names, recovery) {
  const unknown = names.find((name) => !STEPS[name]);
  if (unknown !== undefined) throw new Error(`no step is called "${unknown}": use ${Object.keys(STEPS).join(", ")}`);
  return names.map((name) => ({ name, ...STEPS[name] })).filter((step) => recovery || !step.recovery);
}

/** `count` random steps. No kind repeats until every kind has run. */
export function randomPlan(seed, count, recovery) {
  const [shuffle, kinds, plan] = [shuffler(seed), named(Object.keys(STEPS), recovery), []];
  while (plan.length < (count ?? kinds.length)) plan.push(...shuffle(kinds));
  return plan.slice(0, count);
}

/** Replaces each released process in a `mixed` step, and then checks the traffic of that mix of versions. */
export function upgradePlan(order) {
  const nodes = [0, 1, 2].map((index) => ({
    name: "upgrade-node",
    run: (trial) => replaceNode(trial, (node) => trial.fleet.stop(node), trial.fleet.nodes[index]),
  }));
  const workers = Array(3).fill({ name: "upgrade-worker", run: (trial) => replaceWorker(trial, trial.fleet.workers[0]) });
  const steps = order === "nodes-first" ? [...nodes, ...workers] : [...workers, ...nodes];
  return steps.flatMap((step) => [{ ...step, mixed: true }, ...named(["traffic"])]);
}
