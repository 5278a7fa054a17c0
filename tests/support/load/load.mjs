// Users, page requests and jobs that send numbered events through a service, while checker.mjs judges what arrives.
//
//   const load = new Load();
//   await load.connect(service.url, 30);
//   load.every(50, () => load.post(service.url, LOBBY));
//   await service.roll();
//   assert.deepEqual(await load.verify(), []);
//
// tests/instances/server.mjs shows what the application must do.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { check, seconds, sum, waitFor } from "../report.mjs";
import { Checker } from "./checker.mjs";
import { Pages } from "./pages.mjs";
import { User } from "./user.mjs";

/**
 * @typedef {import("./checker.mjs").Finding} Finding
 * @typedef {{ name: string, send(room: string, args: unknown[]): unknown }} Sender Its events to one room keep their order.
 */

/** The room of all users by default. */
export const LOBBY = "lobby";
/** The default transports of socket.io-client: it polls, and then upgrades. */
export const DEFAULT_TRANSPORTS = ["polling", "websocket"];
const TRANSPORTS = [DEFAULT_TRANSPORTS, ["polling"], ["websocket"], DEFAULT_TRANSPORTS, DEFAULT_TRANSPORTS, DEFAULT_TRANSPORTS];
/** How long the last events may take to arrive. */
const SETTLE_MS = 15_000;
const EXAMPLES = 5;

/** Several loads can use one service, so they share the numbers of events and users. */
let [lastEvent, lastUser] = [0, 0];

/** @param {Finding} finding */
const lineOf = ({ at, user, fault, kind, detail }) => [new Date(at).toISOString(), user, fault, kind, detail].filter(Boolean).join(" ");

export class Load {
  /** @type {User[]} */
  users = [];
  pages = new Pages();
  /** @type {User[]} also those that have not been welcomed */
  #opened = [];
  /** @type {Finding[]} */
  #failures = [];
  /** @type {NodeJS.Timeout[]} */
  #timers = [];
  #recovers;
  #settleMs;

  /** @param {{ recovers?: boolean, settleMs?: number }} [options] With `recovers`, no reconnect may lose a session or a written request. */
  constructor({ recovers = false, settleMs = SETTLE_MS } = {}) {
    this.checker = new Checker({ recovers });
    this.#recovers = recovers;
    this.#settleMs = settleMs;
  }

  get reconnects() {
    return sum(this.users.map(({ connections }) => connections.length - 1));
  }

  /**
   * Adds users, and waits until each is in its rooms.
   * @param {string | string[]} urls @param {number} count for each URL
   * @param {(index: number, url: string) => Partial<import("./user.mjs").Profile>} [profileOf]
   */
  async connect(urls, count, profileOf = () => ({})) {
    const context = { checker: this.checker, recovers: this.#recovers, issue: (event) => this.#issue(event) };
    const create = (/** @type {string} */ url, /** @type {number} */ index) => {
      const profile = { rooms: [LOBBY], transports: TRANSPORTS[index % TRANSPORTS.length], ...profileOf(index, url) };
      return new User(`${profile.transports.join("-")}-${++lastUser}`, url, profile, context);
    };
    const users = [urls].flat().flatMap((url) => Array.from({ length: count }, (_, index) => create(url, index)));
    this.#opened.push(...users);
    await waitFor(`a welcome for each user of ${urls}`, () => users.every(({ worker, isIdle }) => worker && isIdle));
    this.users.push(...users);
  }

  /** Repeats an action on a schedule, so a sender's queue shows as delay. @param {number} ms @param {(turn: number) => unknown} action */
  every(ms, action) {
    let turn = 0;
    const timer = setInterval(() => action(turn++), ms);
    this.#timers.push(timer);
    return () => clearInterval(timer);
  }

  /** Repeats an action for one user after the other. @param {number} ms @param {(user: User) => unknown} action */
  inTurn(ms, action) {
    return this.every(ms, (turn) => action(this.users[turn % this.users.length]));
  }

  /** Sends an event. A failure becomes a finding. @param {string} kind @param {Sender} sender @param {string} room @param {...unknown} payload */
  async emit(kind, sender, room, ...payload) {
    const id = this.#issue({ kind, source: sender.name, room });
    try {
      await sender.send(room, [kind, id, ...payload]);
      this.checker.confirm(id, Date.now());
    } catch (error) {
      this.checker.abandon(id);
      this.#fail(kind, error);
    }
  }

  /** Requests a page. @param {string} url */
  get(url) {
    return this.pages.request("GET", url).catch((error) => this.#fail("page", error));
  }

  /** Requests a page that broadcasts. It can reach any instance, so it is a source of its own. @param {string} url @param {string} room */
  post(url, room) {
    const send = (_room, [, id]) => this.pages.request("POST", `${url}/${room}/${id}`);
    return this.emit("page", { name: `page-${this.pages.count}`, send }, room);
  }

  /** Waits until the application has replied to a new request of every user. */
  served() {
    const since = Date.now();
    return waitFor("all users to be served", () => {
      const waiting = this.users.filter((user) => !user.isServedSince(since));
      for (const user of waiting) if (user.isIdle) user.request();
      if (waiting.length > 0) throw new Error(`${waiting.length} are not, such as ${waiting[0].name}`);
      return true;
    });
  }

  /** Waits for the events on their way to these users, and returns the findings since the last call. @param {User[]} [users] */
  async verify(users = this.users) {
    const [now, names] = [Date.now(), new Set(users.map(({ name }) => name))];
    const isTheirs = (/** @type {Finding} */ { user }) => names.has(user);
    await this.pages.drain();
    // What is still missing after this wait becomes a finding.
    await waitFor("the last events", () => !this.checker.missing(now).some(isTheirs), this.#settleMs).catch(() => {});
    return [...this.#failures.splice(0), ...this.checker.takeFindings(now).filter(isTheirs)];
  }

  /** Makes `verify` a check of a trial, and saves the findings and the users' connections. @param {string} step @param {string} folder */
  async report(step, folder) {
    const lines = (await this.verify()).map(lineOf);
    writeFileSync(join(folder, "faults.txt"), [`# ${step}`, ...lines, ""].join("\n"), { flag: "a" });
    writeFileSync(join(folder, "record.jsonl"), this.users.map((user) => `${JSON.stringify(user)}\n`).join(""));
    const { checker, reconnects, pages } = this;
    const totals = `${checker.deliveries} deliveries, ${reconnects} reconnects and ${pages.count} pages, the slowest in ${seconds(pages.slowestMs)}`;
    check(lines.length === 0, [`${step}: ${lines.length} faults, after ${totals}`, ...lines.slice(0, EXAMPLES)].join("\n  "));
  }

  /** Ends all repeated actions. */
  quiet() {
    for (const timer of this.#timers.splice(0)) clearInterval(timer);
  }

  close() {
    this.quiet();
    for (const user of this.#opened) user.close();
    this.pages.close();
  }

  /** @param {Omit<import("./checker.mjs").Event, "id">} event */
  #issue(event) {
    this.checker.send({ ...event, id: ++lastEvent }, Date.now());
    return lastEvent;
  }

  /** @param {string} kind @param {Error} error */
  #fail(kind, { message }) {
    this.#failures.push({ fault: "failed", kind, at: Date.now(), detail: message });
  }
}
