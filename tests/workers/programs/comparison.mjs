// Runs programs on stock servers with Redis and under `starling start`, and shrinks the first one that differs.

import { inspect, isDeepStrictEqual } from "node:util";
import * as fc from "fast-check";
import { Deployment } from "./deployment.mjs";
import { outagePrograms, programs } from "./generate.mjs";
import { around, faultOf, mayLoseRemote, Outage } from "./outage.mjs";
import { Session } from "./session.mjs";
import { LANES, OUTAGE_LANES } from "./values.mjs";

/** @typedef {import("./generate.mjs").Program} Program */

const SHRINK_MS = 60_000;

/** @param {unknown} value */
const show = (value) => inspect(value, { depth: null, breakLength: Infinity, compact: true, maxStringLength: 400 });
/** @param {Program} program */
const listing = ({ users, steps }) =>
  [...users.map((user, n) => `user ${n}: ${JSON.stringify(user)}`), ...steps.map((step, n) => `step ${n + 1}: ${JSON.stringify({ ...step, outage: undefined })}`)].join("\n");

/** The last warnings and errors in the output of a deployment. @param {Deployment} deployment */
const warningsOf = ({ output }) => output.split("\n").filter((line) => / WARN | ERROR |Warning|Error|Cannot/.test(line)).slice(-5);

/** Describes the first observation that differs from that on stock servers. @param {any[]} stock @param {any[]} actual @param {string} mode */
function differenceOf(stock, actual, mode) {
  const step = stock.findIndex((expected, n) => !isDeepStrictEqual(expected, actual[n]));
  if (step < 0) return undefined;
  const parts = [["the results", (it) => it.results], ...stock[step].users.map((_, n) => [`user ${n}`, (it) => it.users[n]])];
  const differing = parts.filter(([, of]) => !isDeepStrictEqual(of(stock[step]), of(actual[step])));
  return differing.map(([name, of]) => `After step ${step}, ${name}:\n  stock: ${show(of(stock[step]))}\n  ${mode}: ${show(of(actual[step]))}`).join("\n");
}

/**
 * Whether a step cannot run in the mode `routed`, in which users connect to other instances than that of their process.
 *
 * - After `replace`, the process would get other routing keys.
 * - In a `cross`, the blocked process would also delay users who are connected to other instances.
 * @param {import("./generate.mjs").Step} step
 */
function needsOwnNode({ step }) {
  return step === "replace" || step === "cross";
}

/**
 * Whether a Python chain disconnects a user in one turn and changes rooms in another. A process applies its own calls at
 * once, but learns of another process's from the socket's node, which may be stalled.
 * @param {import("./generate.mjs").Step} step
 */
function racesWithDisconnect({ step, turns }) {
  if (step !== "chain") return false;
  const turnsWith = (/** @type {RegExp} */ name) => turns.filter(({ operations }) => operations.some(({ op }) => name.test(op)));
  return turnsWith(/^disconnect$/).some((turn) => turnsWith(/^(enter|leave|close)_room$/).some((other) => other !== turn));
}

/**
 * Removes the rooms that the `disconnect` handler has seen for each user who is connected to another instance than its
 * process. The manual lists this difference.
 * @param {any[]} observations @param {Deployment} deployment
 */
function withoutLateRooms(observations, deployment) {
  const stateOf = (/** @type {any} */ state, /** @type {number} */ user) => (state.reason && deployment.nodeOf(0, user) !== 0 ? { ...state, rooms: undefined } : state);
  return observations.map((observation) => ({ ...observation, users: observation.users.map(stateOf) }));
}

export class Comparison {
  #language;
  #deployments;
  #totals = { programs: 0, steps: 0, events: 0, closed: 0, delays: [] };

  /** @param {string} language @param {{ modes?: string[], starling?: string }} [options] `starling` is a result of `installed`. */
  constructor(language, { modes = ["keep", "mesh", "routed"], starling } = {}) {
    this.#language = language;
    this.#deployments = ["stock", ...modes].map((mode) => new Deployment(language, { mode, starling }));
  }

  /**
   * Totals of the programs compared so far. `events` counts the events that clients of the stock servers have received.
   * `closed` counts the clients that an injected outage, and not their program, has disconnected. `delays` lists the
   * milliseconds that calls took to take effect while two instances were partitioned from each other.
   */
  get totals() {
    return { ...this.#totals };
  }

  /** @param {import("./deployment.mjs").Release[]} [changes] those of each instance */
  async start(changes) {
    for (const deployment of this.#deployments) await deployment.start(changes);
  }

  async close() {
    await Promise.all(this.#deployments.map((deployment) => deployment.close()));
  }

  /** Runs a program in one mode, and returns its observations. @param {string} mode @param {Program} program @param {number} [lane] */
  async observe(mode, program, lane = 0) {
    const deployment = this.#deployments.find((each) => each.name === mode);
    return new Session(deployment, lane).run(program).catch((cause) => {
      throw new Error([listing(program), `In the mode ${mode}: ${cause.message}`, ...warningsOf(deployment)].join("\n"), { cause });
    });
  }

  /** Returns the description of a difference, or an empty string. @param {Program} program @param {number} [lane] */
  async compare(program, lane) {
    const deployments = this.#deployments.filter(({ name }) => name !== "routed" || !program.steps.some(needsOwnNode));
    const [stock, ...others] = await Promise.all(deployments.map(({ name }) => this.observe(name, program, lane)));
    this.#count(program, stock);
    const differences = deployments.slice(1).flatMap((deployment, n) => {
      const [expected, actual] = [stock, others[n]].map((it) => (program.steps.some(racesWithDisconnect) ? withoutLateRooms(it, deployment) : it));
      return differenceOf(expected, actual, deployment.name) ?? [];
    });
    return differences.join("\n");
  }

  /**
   * Runs all programs concurrently during one fault, and returns a description of each wrong result. The programs must
   * consist of `turn` steps, which are single calls of the application.
   * @param {Program[]} programs @param {import("./outage.mjs").Fault} fault
   */
  async compareDuring(programs, fault) {
    const placed = programs.map((program) => around(program, fault));
    const stock = await Promise.all(placed.map(async (program, lane) => this.#count(program, await this.observe("stock", program, lane))));
    const compareOn = async (/** @type {Deployment} */ deployment) => {
      const outage = new Outage(deployment, fault, placed.length);
      const run = ({ users, steps }, lane) => this.observe(deployment.name, { users, steps: [{ step: "outage", turns: steps, outage }] }, lane);
      const observed = await Promise.all(placed.map(run));
      await deployment.healthy();
      this.#totals.delays.push(...outage.delays);
      return placed.flatMap((program, lane) => {
        const problems = observed[lane][1].users.flatMap((actual, user) => {
          const [expected, { instance }] = [stock[lane].slice(0, -1).map(({ users }) => users[user]), program.users[user]];
          const problem = faultOf(expected, actual, deployment.name === "routed" && mayLoseRemote(program, fault, user, deployment.nodeOf(instance, user)));
          if (actual.reason && !expected.at(-1).reason) this.#totals.closed++;
          return problem ? `In the mode ${deployment.name}, during ${JSON.stringify(fault)}, user ${user} ${problem}` : [];
        });
        return problems.length > 0 ? [...problems, listing(program)].join("\n") : [];
      });
    };
    return (await Promise.all(this.#deployments.filter(({ mode }) => mode === "mesh").map(compareOn))).flat();
  }

  /**
   * Generates `count` programs, divides them among `faults`, and runs each during its fault. Throws if one has a wrong
   * result.
   * @param {{ seed: number, count: number, faults: import("./outage.mjs").Fault[] }} search
   */
  async searchOutages({ seed, count, faults }) {
    const [all, reports] = [await fc.sample(fc.noBias(outagePrograms(this.#language)), { seed, numRuns: count }), []];
    if (count > faults.length * OUTAGE_LANES) throw new Error(`only ${OUTAGE_LANES} programs can share a fault`);
    for (const [n, fault] of faults.entries()) reports.push(...(await this.compareDuring(all.filter((_, at) => at % faults.length === n), fault)));
    if (reports.length > 0) throw new Error(`${this.#language} has ${reports.length} wrong results with seed ${seed}.\n\n${reports.slice(0, 10).join("\n\n")}`);
  }

  /** Returns `stock`. @param {Program} program @param {any[]} stock */
  #count(program, stock) {
    this.#totals.programs++;
    this.#totals.steps += program.steps.length;
    this.#totals.events += stock.flatMap(({ users }) => users.flatMap(({ events }) => events)).filter(([name]) => name !== "disconnect").length;
    return stock;
  }

  /**
   * Generates `count` programs from `seed`. Throws if one behaves differently under Starling than on stock servers.
   * @param {{ seed: number, count: number, special?: import("./generate.mjs").Special }} search
   */
  async search({ seed, count, special }) {
    const lanes = special ? 1 : Math.min(LANES, count);
    const arbitrary = programs(this.#language, special);
    const searches = Array.from({ length: lanes }, (_, lane) => this.#searchLane(arbitrary, lane, seed * LANES + lane, Math.ceil((count - lane) / lanes)));
    const reports = (await Promise.all(searches)).filter(Boolean);
    if (reports.length > 0) throw new Error(`${this.#language} differs from stock servers with seed ${seed}.\n\n${reports.join("\n\n")}`);
  }

  /** Returns the report of a difference, if there is one. @param {fc.Arbitrary<Program>} arbitrary @param {number} lane @param {number} seed @param {number} count */
  async #searchLane(arbitrary, lane, seed, count) {
    let [report, deadline] = ["", Infinity];
    const property = fc.property(fc.noBias(arbitrary), async (program) => {
      // fast-check ends with the smallest program that has failed so far.
      if (performance.now() > deadline) return true;
      try {
        const difference = await this.compare(program, lane);
        if (!difference) return true;
        report = [listing(program), difference, ...this.#deployments.flatMap(warningsOf)].join("\n");
        deadline = Math.min(deadline, performance.now() + SHRINK_MS);
      } catch (error) {
        // The program's users are still connected, so no other program can run.
        [report, deadline] = [`${report}\n${error.message}`, 0];
      }
      return false;
    });
    const describe = (/** @type {Error} */ { message }) => `In lane ${lane}: ${message.split("\n")[0]}\n${report}`;
    return fc.assert(property, { seed, numRuns: count }).catch(describe);
  }
}
