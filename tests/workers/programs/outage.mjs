// Lets generated test programs run during a partition or a long pause of one instance, and checks which events their
// clients ("users") receive. Many programs run at once and share one fault.
//
// A program is a list of Socket.IO server calls ("turns"), such as an emit or a join. The expected results come from
// stock Socket.IO servers. Those make the calls one by one and without the fault, because Redis gives them one order
// anyway.

import { setTimeout as sleep } from "node:timers/promises";
import { INSTANCES } from "./values.mjs";

/**
 * @typedef {import("./generate.mjs").Program} Program
 * @typedef {import("./generate.mjs").Step} Step
 * @typedef {{ kind: "cut" | "split" | "pause", instance: number, ms: number, cutAfterMs?: number }} Fault
 *   A `split` cuts it off only from the next instance, and after `cutAfterMs` from both.
 * @typedef {{ users: { rooms: string[], reason?: string, events: unknown[][] }[] }} Observation
 */

/**
 * The longest fault that a worker's link to another node survives. When such a link ends, so do the client connections
 * that it serves.
 */
const LINK_OUTLASTS_MS = 2500;
/**
 * Whether the fault may make a node lose the events of a job (an emitter without clients). The node then disconnects
 * the recipients of those events, including the test's own client.
 * @param {Fault} fault
 */
const outlastsJobs = ({ kind, ms }) => kind !== "split" || ms > 3000;

/** A partition or a pause of one instance. It begins when all test programs that share it have called `join`. */
export class Outage {
  /**
   * Measured while the faulty instance is cut off from only one of its two peers (`split`): for each Socket.IO call on
   * the other peer, the milliseconds until its effects have reached the faulty instance.
   * @type {number[]}
   */
  delays = [];
  #missing;
  #begin = () => {};

  /** @param {import("./deployment.mjs").Deployment} deployment @param {Fault} fault @param {number} programs */
  constructor(deployment, fault, programs) {
    this.fault = fault;
    this.#missing = programs;
    this.begun = new Promise((resolve) => (this.#begin = resolve)).then(() => deployment.disturb(fault));
    this.ended = this.begun.then((end) => sleep(fault.ms).then(end));
  }

  /**
   * Waits until all test programs have called this, which starts the fault. Each then waits for a different time, so
   * that their starts are spread over the first half of the fault.
   */
  async join() {
    const place = --this.#missing;
    if (place === 0) this.#begin();
    await this.begun;
    await sleep((place * 61) % ((this.fault.cutAfterMs ?? this.fault.ms) / 2));
  }
}

/**
 * Adapts a test program so that none of its Socket.IO calls is made on the faulty instance. Calls on the sockets of
 * that instance's clients are dropped, and calls that belong to no client are spread over the other two instances.
 * @param {Program} program @param {Fault} fault @returns {Program}
 */
export function around({ users, steps }, fault) {
  const instanceOf = (/** @type {Step} */ turn, /** @type {number} */ n) =>
    turn.user === undefined ? (fault.instance + 1 + ((n + turn.shift) % 2)) % INSTANCES : users[turn.user].instance;
  const turns = steps.map((turn, n) => ({ ...turn, instance: instanceOf(turn, n) })).filter(({ instance }) => instance !== fault.instance);
  const numbered = (/** @type {Step} */ turn, /** @type {number} */ n) => (turn.operation.op === "emit" ? { ...turn.operation, event: "event", args: [n + 1] } : turn.operation);
  return { users, steps: turns.map((turn, n) => ({ ...turn, by: outlastsJobs(fault) ? "act" : turn.by, operation: numbered(turn, n) })) };
}

/** @param {Observation["users"][number]} user */
const readBy = ({ events }) => events.filter(([name]) => name === "event").map(([, turn]) => turn);

/**
 * Describes what is wrong for one user, if anything is.
 * @param {Observation["users"]} stock its states on the stock servers: at first, and after each turn
 * @param {Observation["users"][number]} actual its state after the fault
 * @param {boolean} mayBeLost whether the fault may disconnect it even if no turn changes it
 */
export function faultOf(stock, actual, mayBeLost) {
  const [allowed, read, last] = [stock.flatMap(readBy), readBy(actual), stock.at(-1)];
  const stateOf = (/** @type {typeof actual} */ { rooms, reason }) => JSON.stringify(reason ? "disconnected" : rooms);
  const lastChange = stock.findLastIndex((state, turn) => turn > 0 && stateOf(state) !== stateOf(stock[turn - 1]));
  if (read.some((turn) => !allowed.includes(turn)) || new Set(read).size < read.length) return `has read the turns [${read}], and may read [${allowed}]`;
  // A node that receives a leave or disconnect too late closes the connections that it would change, so that is
  // allowed.
  if (actual.reason) return lastChange > 0 || mayBeLost ? undefined : `is not concerned, and was disconnected: ${actual.reason}`;
  if (stateOf(actual) !== stateOf(last)) return `has the rooms ${stateOf(actual)} instead of ${stateOf(last)}`;
  // Only require the events after the user's last change, because a leave or disconnect can overtake an earlier event
  // of another instance.
  const missed = allowed.filter((turn) => turn > lastChange && !read.includes(turn));
  return missed.length > 0 ? `has missed the turns [${missed}]` : undefined;
}

/**
 * Whether a client (`user`) may be disconnected although its rooms stay the same, because its worker runs on another
 * instance than the node that holds its connection. A long fault can end the link between that worker and that node.
 * Also, a leave by that worker can close the connection if it reaches the node late, even if it changes no room.
 * @param {Program} program @param {Fault} fault @param {number} user @param {number} node the instance of its connection
 */
export function mayLoseRemote({ users, steps }, fault, user, node) {
  const { instance } = users[user];
  const leaves = steps.some((turn) => turn.instance === instance && (turn.user ?? turn.operation.sid?.is) === user);
  return instance !== node && (leaves || (fault.ms > LINK_OUTLASTS_MS && [instance, node].includes(fault.instance)));
}
