// The operations of the soak trial. Each ends with as many nodes and workers as it began with.
//
// A restart would hide a leak, so no operation stops the first two of five nodes, the first of three, or one of the workers.

import { once } from "node:events";
import { renameSync } from "node:fs";
import { connect, createSecureContext } from "node:tls";
import { issue } from "../support/certificates.mjs";
import { pause, until } from "../support/wait.mjs";
import { WAIT_MS } from "../chaos/workers/setup.mjs";
import { STEPS, killWorker, replaceNode, replaceWorker, restartNode, shuffler, startNode } from "../chaos/workers/steps.mjs";
import { readBackup } from "./history.mjs";

/** In small containers, every operation replaces an instance. */
const REPLACEMENTS = ["restart-node", "restart-node", "drop+restart-node", "kill-node"];
/** Connections begin to move to a new worker within this time. */
const SPREAD_MS = 10_000;

/** The processes that run from the start to the end. */
export const lasting = ({ nodes, workers, options }) => ({ nodes: nodes.slice(0, Math.floor(options.nodes / 2)), worker: workers.find(({ node }) => node === nodes[0]) ?? workers[0] });
const otherNodes = ({ fleet }) => fleet.nodes.slice(lasting(fleet).nodes.length);
const otherWorkers = ({ fleet }) => fleet.workers.filter((worker) => worker !== lasting(fleet).worker);

const issueForNodes = (subject, issuer) => issue(subject, { names: ["127.0.0.1"], issuer, isLeaf: true, days: 365 });

/** The `tls` of the trial's setup. */
export function createTls() {
  const authority = issue("authority", { days: 365 });
  const { certFile, keyFile } = issueForNodes("first", authority);
  return { certFile, keyFile, authority, secureContext: createSecureContext({ ca: authority.cert }) };
}

async function subjectAt({ url }, secureContext) {
  const socket = connect({ host: "127.0.0.1", port: new URL(url).port, secureContext });
  await once(socket, "secureConnect");
  const { CN } = socket.getPeerCertificate().subject;
  socket.destroy();
  return CN;
}

async function renewCertificate({ fleet, setup: { tls } }) {
  const subject = `renewed-${Date.now()}`;
  const renewed = issueForNodes(subject, tls.authority);
  for (const file of ["certFile", "keyFile"]) renameSync(renewed[file], tls[file]);
  for (const node of fleet.nodes) {
    await until(async () => (await subjectAt(node, tls.secureContext)) === subject, WAIT_MS, () => `${node.name} to present the new certificate`);
  }
}

async function deploy(trial) {
  for (const worker of otherWorkers(trial)) await replaceWorker(trial, worker);
}

async function scaleWorkers(trial) {
  await trial.fleet.startWorker();
  await pause(SPREAD_MS);
  await trial.fleet.stop(trial.oneOf(otherWorkers(trial)));
}

/** Stops two nodes at once, and starts them again when the other three are safe. */
async function scaleDown(trial) {
  const kept = trial.oneOf(otherNodes(trial));
  const nodes = otherNodes(trial).filter((node) => node !== kept);
  await Promise.all(nodes.map((node) => trial.fleet.stop(node)));
  await trial.settle();
  await Promise.all(nodes.map((node) => startNode(trial, node)));
}

/** An operation that reads history resolves to its copy. */
export const OPERATIONS = {
  deploy,
  "kill-worker": (trial) => killWorker(trial, trial.oneOf(otherWorkers(trial))),
  "scale-workers": scaleWorkers,
  "restart-node": (trial) => restartNode(trial, trial.oneOf(otherNodes(trial))),
  "kill-node": (trial) => replaceNode(trial, (node) => trial.fleet.kill(node), trial.oneOf(otherNodes(trial))),
  "scale-up": STEPS["scale-nodes"].run,
  "scale-down": scaleDown,
  drop: STEPS.drop.run,
  "drop+restart-node": (trial) => STEPS.drop.run(trial).then(() => trial.served()).then(() => OPERATIONS["restart-node"](trial)),
  backup: (trial) => readBackup(trial.oneOf(trial.fleet.nodes), trial.setup.dir),
  "renew-certificate": renewCertificate,
};

/** The names of operations in a seeded order, without end. No kind repeats until every kind has run. */
export function* randomOperations({ seed, separate, containers }) {
  const shuffle = shuffler(seed);
  // An instance has a fixed number of processes.
  const names = Object.keys(OPERATIONS).filter((name) => separate || name !== "scale-workers");
  for (;;) yield* shuffle(containers ? REPLACEMENTS : names);
}
