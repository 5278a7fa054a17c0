// Runs generated programs with games in memory on a cluster with `--route-by`, and on one stock process as the oracle.
//
// The programs share the servers and their three phases: at first, while the old processes of one instance linger, and
// after a process has crashed.

import { fileURLToPath } from "node:url";
import { inspect, isDeepStrictEqual } from "node:util";
import * as fc from "fast-check";
import { script, Service, WAIT_MS } from "../../support/service/service.mjs";
import { until } from "../../support/wait.mjs";
import { CLIENTS, Players, request } from "./game_players.mjs";
import { below } from "./values.mjs";

/**
 * @typedef {import("./game_players.mjs").Step} Step
 * @typedef {import("../../support/service/instance.mjs").Instance} Instance
 * @typedef {[first: Step[], lingering: Step[], afterCrash: Step[]]} Program
 */

const INSTANCES = 2;
const PROCESSES = 2;
const RULES = ["event:join[0].game", "emit:created[0].pin", "ack:create[0].pin", "path:/games/:key"];
const cwd = fileURLToPath(new URL(".", import.meta.url));

/** @param {string} name @param {string} value @param {object} [fields] */
const tagged = (name, value, fields = {}) => fc.record({ [name]: fc.constant(value), ...fields }, { noNullPrototype: true });
/** @param {...[number, fc.Arbitrary<unknown>]} choices */
const weighted = (...choices) => fc.oneof(...choices.map(([weight, arbitrary]) => ({ weight, arbitrary })));

const user = below(CLIENTS.length);
const instance = below(INSTANCES);
const target = weighted([4, fc.record({ table: below(3) })], [3, fc.record({ made: below(8) })], [1, fc.record({ mistyped: below(2) })]);
const call = weighted(
  [5, tagged("call", "join", { target })],
  [4, tagged("call", "play")],
  [2, tagged("call", "create", { by: fc.constantFrom("ack", "emit", "broadcast") })],
  [1, tagged("call", "rename")],
  [1, tagged("call", "leave")],
);
const step = weighted(
  [7, tagged("step", "calls", { user, calls: fc.array(call, { minLength: 1, maxLength: 4 }) })],
  [2, tagged("step", "rush", { users: fc.uniqueArray(user, { minLength: 2 }), target: fc.option(target, { freq: 2, nil: undefined }) })],
  [1, tagged("step", "reconnect", { user, instance })],
  [1, tagged("step", "fetch", { target, instance })],
);
const phase = fc.array(step, { minLength: 2, maxLength: 6 });

/** @param {number} seed @param {number} count @returns {Promise<Program[]>} */
export const gamePrograms = async (seed, count) => fc.sample(fc.noBias(fc.tuple(phase, phase, phase)), { seed, numRuns: count });

/** @param {unknown} value */
const show = (value) => inspect(value, { depth: null, breakLength: Infinity, compact: true });

/** The innermost parts that differ. Lists of different lengths count as a whole. @param {any} stock @param {any} cluster @param {string} path @returns {string[]} */
function differencesOf(stock, cluster, path) {
  if (isDeepStrictEqual(stock, cluster)) return [];
  const haveSameFields = stock instanceof Object && cluster instanceof Object && isDeepStrictEqual(Object.keys(stock), Object.keys(cluster));
  if (haveSameFields) return Object.keys(stock).flatMap((name) => differencesOf(stock[name], cluster[name], `${path}.${name}`));
  return [`  stock${path}: ${show(stock)}`, `  cluster${path}: ${show(cluster)}`];
}

/** One program on both sides. It ends at its first difference. */
class Lane {
  /** @type {string | undefined} */
  difference;
  /** @type {string[]} */
  #listing = [];

  /** @param {Instance} stock @param {Instance[]} cluster @param {number} number */
  constructor(stock, cluster, number) {
    this.stock = new Players([stock], number);
    this.cluster = new Players(cluster, number);
  }

  /** @param {string} description @param {(players: Players) => Promise<unknown>} act */
  async compare(description, act) {
    if (this.difference) return;
    this.#listing.push(description);
    const [expected, actual] = await Promise.all([act(this.stock), act(this.cluster).catch((error) => error.message)]);
    if (!isDeepStrictEqual(expected, actual)) this.difference = [...this.#listing, ...differencesOf(expected, actual, "")].join("\n");
  }

  /** @param {Step[]} steps */
  async run(steps) {
    for (const each of steps) await this.compare(JSON.stringify(each), (players) => players.run(each));
  }

  /** Takes from the stock process what the cluster has lost with a process. @param {string} process @param {import("socket.io-client").Socket} control */
  async lose(process, control) {
    const { users, titles } = this.cluster.in(process);
    await this.compare(`a crash takes the users [${users}] and the games [${titles}]`, async (players) => {
      await (players === this.stock ? request(control, "forget", titles) : players.closed(users));
      return players.replace(users);
    });
  }
}

/**
 * Connects a client to each process of an instance. A lingering process without one would end, with its idle games.
 * @param {Instance} host
 */
async function anchorsOf(host) {
  const anchors = new Map();
  await until(async () => {
    const socket = await host.connect({ transports: ["websocket"], auth: { user: "anchor" } });
    return anchors.set((await request(socket, "state")).process, socket).size === PROCESSES;
  }, WAIT_MS, () => "a client in each process");
  return [...anchors];
}

/**
 * Returns the description of each difference, followed by the servers' output, and what the programs have exercised.
 * @param {string} language @param {Program[]} programs @param {number} victim It selects the process that crashes.
 */
export async function compareGames(language, programs, victim) {
  const flags = ["--workers", String(PROCESSES), ...RULES.flatMap((rule) => ["--route-by", rule])];
  const service = new Service({ command: script(language, "game_server"), cwd, flags });
  try {
    const [stock, cluster] = await Promise.all([service.add({ mode: "stock" }), service.addMany(INSTANCES)]);
    await service.healthy();
    const anchors = (await Promise.all(cluster.map(anchorsOf))).flat();
    const lanes = programs.map((_, number) => new Lane(stock, cluster, number));
    const runPhase = (/** @type {number} */ index) => Promise.all(lanes.map((lane, number) => lane.run(programs[number][index])));
    const gamesIn = (/** @type {string} */ process) => lanes.flatMap((lane) => lane.cluster.in(process).titles).length;
    await Promise.all(lanes.map((lane) => lane.compare("the users connect", (players) => players.connect())));
    await runPhase(0);

    const reload = await cluster[0].command(["reload", "--linger", "1h"]);
    if (reload.code !== 0) throw new Error(`the reload has failed:\n${reload.output}`);
    const lingering = anchors.slice(0, PROCESSES).reduce((sum, [process]) => sum + gamesIn(process), 0);
    await Promise.all(lanes.map((lane) => lane.compare("an instance reloads, and lingers", (players) => players.observe())));
    await runPhase(1);

    const [process, anchor] = anchors[victim % anchors.length];
    const lost = gamesIn(process);
    const control = await stock.connect({ auth: { user: "control" } });
    anchor.emit("crash");
    await until(() => !anchor.connected, WAIT_MS, () => "the crash");
    await Promise.all(lanes.map((lane) => lane.lose(process, control)));
    await runPhase(2);

    const moves = lanes.reduce((sum, lane) => sum + lane.cluster.moves, 0);
    const differences = lanes.flatMap((lane) => lane.difference ?? []);
    if (differences.length > 0) differences.push(service.output);
    return { differences, totals: { moves, lingering, lost } };
  } catch (cause) {
    throw new Error(`${cause.message}\n${service.output}`, { cause });
  } finally {
    await service.close();
  }
}
