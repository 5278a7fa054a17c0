// The steps of a trial, and the seeded plans that are made of them. Each step ends with three nodes and three workers.
//
// Under `starling start` a worker ends and starts with its node, and `starling reload` replaces it.

import { createHash } from "node:crypto";
import { pause, until } from "../../support/wait.mjs";
import { WAIT_MS } from "./setup.mjs";

/** How long a user's DISCONNECT waits behind an upload, so that the next user's CONNECT overtakes it. */
const UPLOAD_MS = 1500;

/** Returns a function that shuffles a list, in a sequence that depends only on the seed. */
export function shuffler(seed) {
  let count = 0;
  const next = () => createHash("sha256").update(`${seed} ${count++}`).digest().readUInt32BE();
  return (list) => list.map((item) => [next(), item]).sort(([a], [b]) => a - b).map(([, item]) => item);
}

export async function replaceWorker({ fleet }, worker, version = undefined) {
  const complete = await fleet.prepareDeploy(worker, version);
  await complete();
}

async function deploy(trial) {
  for (const worker of trial.fleet.workers) await replaceWorker(trial, worker);
}

export async function killWorker(trial, worker = trial.oneOf(trial.fleet.workers)) {
  await trial.fleet.kill(worker);
  await trial.fleet.replaceCrashed(worker);
}

/** Starts a node while new clients try to connect to it, so that they arrive as early as it admits them. */
export async function startNode(trial, node, version = undefined) {
  for (const client of trial.someClients()) client.open(node);
  await trial.fleet.startNode(node, version);
}

/** Ends a node with `end`, and starts it again when the other nodes serve its clients. */
export async function replaceNode(trial, end, node = trial.oneOf(trial.fleet.nodes), version = undefined) {
  await end(node);
  await trial.served();
  await startNode(trial, node, version);
}

export const restartNode = (trial, node, version) => replaceNode(trial, (own) => trial.fleet.stop(own), node, version);

/** Stops a node and the oldest worker that does not depend on it at nearly the same time, and replaces both. */
async function restartNodeAndWorker(trial, node = trial.oneOf(trial.fleet.nodes)) {
  const { fleet } = trial;
  const completeDeploy = await fleet.prepareDeploy(fleet.workersApartFrom(node)[0]);
  const soon = (act) => pause(trial.oneOf([0, 300, 700])).then(act);
  await replaceNode(trial, () => Promise.all([soon(() => fleet.stop(node)), soon(completeDeploy)]), node);
}

/** Calls `restart` for each node, each time as soon as the cluster is safe. */
const roll = (restart) => async (trial) => {
  for (const node of trial.fleet.nodes) {
    await trial.settle();
    await restart(trial, node);
  }
};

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
      const { name, group, connections } = client.record;
      const command = { command: index % 2 ? "kick" : "leave", client: name, id: connections.at(-1).id, group };
      await fleet.fault(command.command, client, () => trial.oneOf(fleet.workers).command(command));
    }
    await pause(trial.inFlight);
  });
}

async function scaleWorkers(trial) {
  const { fleet } = trial;
  const [old, added] = [trial.oneOf(fleet.workers), await fleet.startWorker()];
  const hasClients = async () => (await fleet.linksOf(added)).some(({ connections }) => connections > 0);
  // Only resumed connections move for balance, and a new worker may get none of a few keys.
  if (!trial.setup.resume || trial.setup.routeBy) await pause(7000);
  else await until(hasClients, WAIT_MS, () => `connections to move to ${added.name}`).catch((error) => trial.fail("not-spread", error));
  await fleet.stop(old);
}

async function loseWorker(trial) {
  const { fleet } = trial;
  const worker = trial.oneOf(fleet.workers);
  await fleet.lose(worker, () => fleet.linked(worker, 0));
  await fleet.replaceCrashed(worker);
}

/** Freezes a worker until the nodes have ended its links, as a long computation does. */
function outlastTimeout(trial) {
  const { fleet } = trial;
  const worker = trial.oneOf(fleet.workers);
  return fleet.fault("isolate", worker, () => fleet.freeze(worker, () => fleet.linked(worker, 0)).then(() => fleet.linked(worker)));
}

const breakLink = (trial, ms) => trial.fleet.unlink(trial.oneOf(trial.fleet.workers), [trial.oneOf(trial.fleet.nodes)], ms);

/** Clients recover at the node that lacks the link, from the journals of the others, before the worker resends. */
const dropDuringBreak = (trial) => Promise.all([breakLink(trial, 2500), offline(trial, trial.someClients(), () => pause(1000))]);

/** Stops all workers, calls `meanwhile`, and links new ones a second later. */
const restartAllWorkers = ({ fleet }, meanwhile = () => {}) => fleet.restartWorkers(() => Promise.all([meanwhile(), pause(1000)]));

/** Runs a worker that refuses every client beside the others, beyond the time after which connections spread, and rolls it back. */
async function brokenVersion(trial) {
  const worker = await trial.fleet.startWorker({ broken: true });
  await trial.fleet.settled();
  await trial.countRefusals();
  await trial.fleet.stop(worker);
}

async function switchUsersOnline(trial) {
  for (const [index, client] of trial.someClients().entries()) {
    if (index % 4 !== 3) client.network.stall(UPLOAD_MS);
    client.switchUser();
  }
  await pause(UPLOAD_MS);
}

async function switchUsersOffline(trial, silent) {
  const clients = trial.someClients();
  await offline(trial, clients, () => clients.forEach((client) => client.switchUser()), silent);
}

async function switchUsersInDeploy(trial) {
  const completeDeploy = await trial.fleet.prepareDeploy(trial.oneOf(trial.fleet.workers));
  await Promise.all([completeDeploy(), pause(trial.oneOf([0, 100, 500])).then(() => switchUsersOnline(trial))]);
}

async function scaleNodes(trial) {
  const node = trial.fleet.spare;
  await startNode(trial, node);
  await trial.settle();
  await trial.fleet.stop(node);
}

const killNodeAnd = (other) => (trial) => replaceNode(trial, (node) => Promise.all([trial.fleet.kill(node), other(trial)]));

function freezeNodeAndKillWorker(trial) {
  const node = trial.oneOf(trial.fleet.nodes);
  return trial.fleet.freeze(node, () => Promise.all([killWorker(trial, trial.oneOf(trial.fleet.workersApartFrom(node))), pause(4000)]));
}

/** An instance has a fixed number of processes, and its links pass no relay. */
const isSeparate = ({ separate }) => separate;
/** The handshakes of an application that signs users in by an event are equal for all users of a page. */
const hasCredentials = ({ signIn }) => signIn === "handshake";
/** socket.io's own option gives a session that has ended to any client with its id, as on a stock server. */
const protectsEndedSessions = (setup) => hasCredentials(setup) && !setup.ownRecovery;

/** `double` marks two faults at once, after which a session need not recover. A step applies to the setups that its `needs` accepts. */
export const STEPS = {
  traffic: { run: (trial) => pause(2000 + trial.inFlight) },
  deploy: { run: deploy },
  "replace-worker": { run: (trial) => replaceWorker(trial, trial.oneOf(trial.fleet.workers)) },
  "kill-worker": { run: killWorker },
  "freeze-worker": { run: (trial) => trial.fleet.freeze(trial.oneOf(trial.fleet.workers), () => pause(3000)) },
  "lose-worker": { run: loseWorker },
  "outlast-timeout": { run: outlastTimeout },
  "reset-link": { needs: isSeparate, breaksLinks: true, run: (trial) => breakLink(trial, 50) },
  "break-link": { needs: isSeparate, breaksLinks: true, run: (trial) => breakLink(trial, trial.oneOf([1000, 5000])) },
  "break-all-links": { needs: isSeparate, breaksLinks: true, run: (trial) => trial.fleet.unlink(trial.oneOf(trial.fleet.workers), trial.fleet.nodes, 1000) },
  "drop+break-link": { needs: isSeparate, breaksLinks: true, double: true, run: dropDuringBreak },
  "scale-workers": { needs: isSeparate, run: scaleWorkers },
  "no-worker": { run: (trial) => offline(trial, trial.someClients(), () => restartAllWorkers(trial)) },
  "restart-workers": { run: (trial) => restartAllWorkers(trial, () => trial.someClients().forEach((client) => client.open())) },
  // By namespace, the new clients would all have one key.
  "broken-version": { needs: ({ separate, routeBy }) => separate && routeBy !== "namespace", run: brokenVersion },
  "restart-node": { run: restartNode },
  "restart-node+replace-worker": { run: restartNodeAndWorker },
  roll: { run: roll(restartNode) },
  "roll+deploy": { run: roll(restartNodeAndWorker) },
  "kill-node": { run: (trial) => replaceNode(trial, (node) => trial.fleet.kill(node)) },
  "freeze-node": { run: (trial) => trial.fleet.freeze(trial.oneOf(trial.fleet.nodes), () => pause(trial.oneOf([1500, 4000, 7000]))) },
  "lose-node": { run: (trial) => replaceNode(trial, (node) => trial.fleet.lose(node, () => trial.served())) },
  "scale-nodes": { run: scaleNodes },
  drop: { run: (trial) => offline(trial, trial.someClients(), () => pause(1000)) },
  "silent-drop": { run: (trial) => offline(trial, trial.someClients(), () => {}, true) },
  "remove-offline": { needs: (setup) => setup.recovery && hasCredentials(setup), run: removeOffline },
  "switch-user": { needs: hasCredentials, run: switchUsersOnline },
  "switch-user+replace-worker": { needs: protectsEndedSessions, run: switchUsersInDeploy },
  "drop+switch-user": { needs: protectsEndedSessions, run: (trial) => switchUsersOffline(trial, false) },
  "silent-drop+switch-user": { needs: protectsEndedSessions, run: (trial) => switchUsersOffline(trial, true) },
  "drop+deploy": { run: (trial) => offline(trial, trial.someClients(), () => deploy(trial)) },
  "drop+kill-worker": { run: (trial) => offline(trial, trial.someClients(), () => killWorker(trial)) },
  "drop+kill-node": { run: (trial) => replaceNode(trial, (node) => offline(trial, trial.someClients(), () => trial.fleet.kill(node))) },
  "kill-node+kill-worker": { double: true, run: killNodeAnd(killWorker) },
  "kill-node+deploy": { double: true, run: killNodeAnd(deploy) },
  "freeze-node+kill-worker": { double: true, run: freezeNodeAndKillWorker },
};

const applies = (name, setup) => STEPS[name].needs?.(setup) ?? true;

/** The steps with these names that apply to the setup. It is an error to name one that only lacks separate workers. */
export function named(names, setup) {
  for (const name of names) {
    if (!STEPS[name]) throw new Error(`no step is called "${name}": use ${Object.keys(STEPS).join(", ")}`);
    if (!applies(name, setup) && applies(name, { ...setup, separate: true })) throw new Error(`the step "${name}" needs --setup separate`);
  }
  return names.filter((name) => applies(name, setup)).map((name) => ({ name, ...STEPS[name] }));
}

/** `count` random steps. No kind repeats until every kind has run. */
export function randomPlan(seed, count, setup) {
  const [shuffle, kinds, plan] = [shuffler(seed), named(Object.keys(STEPS).filter((name) => applies(name, setup)), setup), []];
  while (plan.length < (count ?? kinds.length)) plan.push(...shuffle(kinds));
  return plan.slice(0, count);
}

/**
 * The steps of a rollout of `version`, which replace the three processes of each entry of `parts` one by one. A quarter
 * of the clients are offline during each replacement, and the traffic of each mix of versions is checked.
 * @param {string} verb @param {("instance" | "node" | "worker")[]} parts @param {import("./setup.mjs").Version} version
 */
export function rolloutPlan(verb, parts, version) {
  // A replacement is appended to `workers`, so the first one is always the next to replace.
  const replace = (trial, part, index) => (part === "worker" ? replaceWorker(trial, trial.fleet.workers[0], version) : restartNode(trial, trial.fleet.nodes[index], version));
  return parts.flatMap((part) =>
    [0, 1, 2].flatMap((index) => [
      { name: `${verb}-${part}`, run: (trial) => offline(trial, trial.someClients(), () => replace(trial, part, index)) },
      { name: "traffic", ...STEPS.traffic },
    ]),
  );
}
