// Generated programs for `--replay` and `--retain`: clients ("pages") join late, while the instances emit in rotation.
//
// The oracle is a member who was in the rooms all along. Each emit (a "turn") has a number as its argument, and begins
// when that member has the previous one. A late client may receive fewer events than the member, but never a different
// history.

import { setTimeout as sleep } from "node:timers/promises";
import * as fc from "fast-check";
import { WAIT_MS } from "../../support/service/service.mjs";
import { until } from "../../support/wait.mjs";
import { Deployment } from "./deployment.mjs";
import { Outage } from "./outage.mjs";
import { below, INSTANCES, namespaceIn, OUTAGE_LANES } from "./values.mjs";

/**
 * @typedef {{ step: "emit", event: "line" | "score" | "note", to: string[], how: "plain" | "job" | "volatile" | "except", shift: number }} Emit
 * @typedef {{ step: "page", rooms: string[], shift: number }} Join
 * @typedef {{ before: Emit[], during: (Emit | Join)[], after: Join[] }} Program Its steps before, during and after a fault.
 * @typedef {import("./outage.mjs").Fault | { kind: "kill", instance: number, ms: number }} Fault
 * @typedef {{ rooms: string[], joinedAfter: number, turns: number[], socket: import("socket.io-client").Socket }} Page
 */

const FLAGS = ["--replay", "line", "--retain", "score"];
const ROOMS = ["a", "b"];
/** How long to wait for a wrong event after the expected ones have arrived. */
const QUIET_MS = 1500;
/** How much of the instances' output is printed if a program cannot finish. */
const OUTPUT_CHARS = 6000;

const rooms = fc.constantFrom(["a"], ["a"], ["b"], ROOMS);
const emit = fc.record({
  step: fc.constant("emit"),
  event: fc.constantFrom("line", "line", "score", "score", "score", "note"),
  to: rooms,
  how: fc.constantFrom("plain", "plain", "plain", "plain", "job", "volatile", "except"),
  shift: below(INSTANCES),
});
const join = fc.record({ step: fc.constant("page"), rooms, shift: below(INSTANCES) });
const programs = fc.record({
  before: fc.array(emit, { minLength: 1, maxLength: 4 }),
  during: fc.array(fc.oneof(emit, emit, join), { minLength: 3, maxLength: 9 }),
  after: fc.array(join, { minLength: 1, maxLength: 2 }),
});

/** @param {Emit} turn */
const isReplayed = ({ event, to, how }) => event === "line" && to.length === 1 && (how === "plain" || how === "job");

/**
 * The oracle for one client that joins late (a page): what it may and must receive, given the events that a permanent
 * member of the rooms has received.
 */
export class Past {
  #turns;
  #page;
  #own;

  /** @param {Emit[]} turns by number @param {number[]} member @param {Omit<Page, "socket">} page */
  constructor(turns, member, page) {
    [this.#turns, this.#page] = [turns, page];
    this.#own = member.filter((n) => turns[n].to.some((room) => page.rooms.includes(room)));
  }

  /** For each of the late client's rooms, the number of the last `score` event before its join. */
  get #newest() {
    const scores = this.#own.filter((n) => n < this.#page.joinedAfter && this.#turns[n].event === "score");
    return this.#page.rooms.map((room) => scores.findLast((n) => this.#turns[n].to.includes(room))).filter((n) => n !== undefined);
  }

  /** Describes what the late client has received wrongly, if anything. @returns {string | undefined} */
  wrong() {
    const [turns, { joinedAfter, turns: read }] = [this.#turns, this.#page];
    const values = this.#newest.filter((n) => turns[n].how !== "except");
    const hidden = read.find((n) => !this.#own.includes(n) || (n < joinedAfter && !isReplayed(turns[n]) && !values.includes(n)));
    if (hidden !== undefined) return `has received the turn ${hidden}, which is outdated or not for a late page`;
    const scores = read.filter((n) => turns[n].event === "score");
    if (scores.length > 0 && scores.at(-1) !== Math.max(...scores)) return "ends at an older value";
    for (const room of this.#page.rooms) {
      // Check the order only where it is guaranteed. A live event can arrive before the replay of older ones, and an
      // event for two rooms is ordered in only one of them.
      const lines = read.filter((n) => turns[n].to.join() === room && turns[n].event !== "score" && (isReplayed(turns[n]) || this.#followsLiveLine(n)));
      if (lines.some((n, at) => n <= lines[at - 1])) return `has the events of ${room} twice or in another order`;
    }
    return undefined;
  }

  /** The events that the late client lacks, although it should receive them if there is no fault. */
  missing() {
    const [turns, { joinedAfter, turns: read, rooms }] = [this.#turns, this.#page];
    const live = this.#own.filter((n) => n >= joinedAfter);
    const isReplaced = (/** @type {number} */ n) => turns[n].to.some((room) => rooms.includes(room) && live.some((it) => turns[it].event === "score" && turns[it].to.includes(room)));
    const values = this.#newest.filter((n) => turns[n].how !== "except" && !isReplaced(n));
    return [...this.#own.filter((n) => isReplayed(turns[n])), ...values, ...live].filter((n) => !read.includes(n));
  }

  /** @param {number} turn */
  #followsLiveLine(turn) {
    const isLine = (/** @type {number} */ n) => isReplayed(this.#turns[n]) && this.#turns[n].to.join() === this.#turns[turn].to.join();
    return this.#own.some((n) => this.#page.joinedAfter <= n && n < turn && isLine(n));
  }
}

/**
 * One run of a program. Its rooms have a unique prefix, because earlier programs in the same namespace have left stored
 * events.
 */
class Run {
  /** @type {Emit[]} */
  #turns = [];
  /** @type {Page[]} the clients that are in all rooms from the start, one on each running instance */
  #members = [];
  /** @type {Page[]} */
  #pages = [];
  #deployment;
  #language;
  #namespace;
  #prefix;

  /** @param {Deployment} deployment @param {string} language @param {number} lane @param {number} round */
  constructor(deployment, language, lane, round) {
    [this.#deployment, this.#language, this.#namespace, this.#prefix] = [deployment, language, namespaceIn(lane, "/other"), `${round} `];
  }

  /**
   * Runs the program. Returns a description of each wrong history that a late client has received, the number of late
   * clients (`pages`), and the number of those that lack no event (`whole`).
   * @param {Program} program @param {Outage | undefined} outage @param {Promise<unknown>} recovered
   */
  async run({ before, during, after }, outage, recovered) {
    const all = Array.from({ length: INSTANCES }, (_, slot) => slot);
    const running = all.filter((slot) => slot !== outage?.fault.instance);
    this.#members = await Promise.all(running.map((slot) => this.#open(slot, ROOMS)));
    const bystander = await this.#open(running[0], []);
    for (const step of before) await this.#emit(step, all, bystander);
    await outage?.join();
    for (const step of during) {
      if (step.step === "emit") await this.#emit(step, running, bystander, outage);
      else this.#pages.push(await this.#open(running[step.shift % running.length], step.rooms));
    }
    await recovered;
    for (const { shift, rooms } of after) this.#pages.push(await this.#open(shift, rooms));
    const pasts = () => this.#pages.map((page) => new Past(this.#turns, this.#members[0].turns, page));
    // A fault can lose a replay or a retained event, so this wait may time out. Without a fault, the report below names
    // what is missing.
    const expected = outage ? after.length : this.#pages.length;
    await until(() => pasts().slice(-expected).every((past) => past.missing().length === 0), outage ? 2 * QUIET_MS : WAIT_MS).catch(() => {});
    await sleep(QUIET_MS);
    const problems = pasts().map((past) => past.wrong() ?? (!outage && past.missing().length > 0 ? `lacks the turns [${past.missing()}]` : undefined));
    const describe = (/** @type {Page} */ { rooms, joinedAfter, turns }) => `A page that joined [${rooms}] before turn ${joinedAfter} and read [${turns}]`;
    for (const { socket } of [...this.#members, bystander, ...this.#pages]) socket.disconnect();
    return {
      problems: problems.flatMap((problem, at) => (problem ? [`${describe(this.#pages[at])} ${problem}`] : [])),
      pages: this.#pages.length,
      whole: pasts().filter((past) => past.missing().length === 0).length,
    };
  }

  /** @param {number} slot @param {string[]} rooms @returns {Promise<Page>} */
  async #open(slot, rooms) {
    const [turns, auth] = [[], { rooms: rooms.map((room) => this.#prefix + room) }];
    const record = (/** @type {Page["socket"]} */ socket) => socket.onAny((name, turn) => name !== "barrier" && turns.push(turn));
    const socket = await this.#deployment.connect(slot, 0, { namespace: this.#namespace, transports: ["websocket"], auth }, record);
    await socket.timeout(WAIT_MS).emitWithAck("rooms");
    return { rooms, joinedAfter: this.#turns.length, turns, socket };
  }

  /**
   * Emits one event, and waits until the permanent members have it. A plain emit replaces a volatile one in Python,
   * which has none, and a job's emit during an outage, which could lose it.
   * @param {Emit} step @param {number[]} slots @param {Page} bystander @param {Outage} [outage]
   */
  async #emit(step, slots, bystander, outage) {
    const isPossible = { plain: true, except: true, job: !outage, volatile: this.#language === "node" }[step.how];
    const [how, slot] = [isPossible ? step.how : "plain", slots[step.shift % slots.length]];
    const turn = this.#turns.push({ ...step, how }) - 1;
    const extra = { volatile: { volatile: true }, except: { [this.#language === "node" ? "except" : "skip"]: [bystander.socket.id] } }[how];
    const request = { namespace: this.#namespace, operations: [{ op: "emit", event: step.event, args: [turn], to: step.to.map((room) => this.#prefix + room), ...extra }] };
    await (outage ? this.#deployment.turn(outage, slot, "act", request) : this.#deployment.request(slot, how === "job" ? "job" : "act", request, []));
    await until(() => this.#members.every(({ turns }) => turns.includes(turn)), WAIT_MS, () => `the members to receive the turn ${turn} of ${JSON.stringify(this.#turns)}`);
  }
}

/** Three instances with `--replay` and `--retain`, which run the generated programs. */
export class Pasts {
  /**
   * `pages` counts the clients that have joined late, and `whole` those of them that have received every expected
   * event.
   */
  totals = { programs: 0, pages: 0, whole: 0 };
  #deployment;
  #language;
  #rounds = 0;

  /** @param {string} language */
  constructor(language) {
    this.#language = language;
    this.#deployment = new Deployment(language, { mode: "mesh", flags: FLAGS });
  }

  start() {
    return this.#deployment.start();
  }

  close() {
    return this.#deployment.close();
  }

  /**
   * Throws if a client that joins late gets a wrong history. The programs are divided among the faults.
   * @param {{ seed: number, count: number, faults: (Fault | undefined)[] }} search
   */
  async search({ seed, count, faults }) {
    if (count > faults.length * OUTAGE_LANES) throw new Error(`only ${OUTAGE_LANES} programs can share a fault`);
    const [all, reports] = [await fc.sample(fc.noBias(programs), { seed, numRuns: count }), []];
    for (const [n, fault] of faults.entries()) reports.push(...(await this.run(all.filter((_, at) => at % faults.length === n), fault)));
    if (reports.length > 0) throw new Error(`${this.#language} has ${reports.length} programs with a wrong past for seed ${seed}.\n\n${reports.slice(0, 10).join("\n\n")}`);
  }

  /** Runs programs at the same time, and describes each wrong history. @param {Program[]} programs @param {Fault} [fault] */
  async run(programs, fault) {
    const [deployment, round] = [this.#deployment, ++this.#rounds];
    await this.#awaitLinks();
    const outage = fault && new Outage(deployment, fault, programs.length);
    const recovered = Promise.resolve(outage?.ended.then(() => deployment.healthy()).then(() => this.#awaitLinks()));
    const runs = programs.map((program, lane) => new Run(deployment, this.#language, lane, round).run(program, outage, recovered));
    const results = await Promise.all(runs).catch((cause) => {
      throw new Error(`With ${JSON.stringify(fault) ?? "no fault"}: ${cause.message}\n${deployment.output.slice(-OUTPUT_CHARS)}`, { cause });
    });
    for (const { pages, whole } of results) this.totals = { programs: this.totals.programs + 1, pages: this.totals.pages + pages, whole: this.totals.whole + whole };
    return results.flatMap(({ problems }, at) => (problems.length > 0 ? [`With ${JSON.stringify(fault) ?? "no fault"}: ${problems.join("; ")}\n${JSON.stringify(programs[at])}`] : []));
  }

  /**
   * Waits until each instance's earlier events have reached all others. Until then, a page would receive the events
   * that a fault has delayed as live ones, as the members do, and a link that has ended would drop volatile events.
   */
  async #awaitLinks() {
    for (let slot = 0; slot < INSTANCES; slot++) await this.#deployment.request(slot, "act", { namespace: "/", operations: [] }, []);
  }
}
