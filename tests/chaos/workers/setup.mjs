// What a trial runs: the workers' `resume` and recovery options, the kind of application, and the versions of nodes and
// workers.

/**
 * @typedef {object} Setup
 * @property {boolean} separate whether nodes and workers are separate processes, instead of instances of `starling start`
 * @property {boolean} [hasDisks] whether instances keep their stores on disk, as separate nodes always do
 * @property {import("../../support/container.mjs").Container[]} [containers] one for each instance
 * @property {number} [ballast] the bytes that each worker sends to a room without members at each tick
 * @property {"js" | "python"} language
 * @property {boolean} resume
 * @property {boolean} recovery whether sessions can be recovered
 * @property {boolean} ownRecovery whether that is by socket.io's `connectionStateRecovery` instead of `recover`
 * @property {"handshake" | "event"} signIn
 * @property {"query" | "namespace" | undefined} routeBy with it, each group of clients edits one document
 * @property {"each" | "last"} [presence] with it, workers name users and keep a list, which is compared after each step or the last
 * @property {number} roundTrip of the clients' networks, in milliseconds
 * @property {number} groups
 * @property {number} nodes
 * @property {number} tick the milliseconds between two rounds of traffic, each for one group
 * @property {{certFile: string, keyFile: string, secureContext: import("node:tls").SecureContext}} [tls] of the nodes' client ports
 *
 * @typedef {object} Version
 * @property {string} binary
 * @property {string} packages a built worker/ folder
 * @property {boolean} [broken] whether its middleware refuses every client
 */

export const WAIT_MS = 60_000;

export const LEVELS = {
  both: { resume: true, recovery: true },
  default: { resume: false, recovery: false },
  recover: { resume: false, recovery: true },
  resume: { resume: true, recovery: false },
};

/** @type {(setup: Pick<Setup, "routeBy">, group: number | null) => string} */
export const namespaceOf = ({ routeBy }, group) => (routeBy === "namespace" && group !== null ? `/document-${group}` : "/");

/**
 * The nodes' `workers.offline_after` in milliseconds, which is longer than a client takes to reconnect.
 * @type {(options: {inFlight: number}) => number}
 */
export const offlineAfter = ({ inFlight }) => inFlight + 3000;

/**
 * The worker options that this setup selects.
 * @param {Setup} setup
 * @returns {{resume: boolean, recover: boolean, ownRecovery: boolean}}
 */
export function workerOptions({ resume, recovery, ownRecovery }) {
  return { resume, recover: recovery && !ownRecovery, ownRecovery: recovery && ownRecovery };
}
