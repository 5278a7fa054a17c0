// Replicas of server.mjs or server.py behind nginx, and users with the default options who keep them busy.

import { fileURLToPath } from "node:url";
import { io } from "socket.io-client";
import { hasWebSocket } from "../../support/load/crowd.mjs";
import { OPEN_ADMIN_PORT, script, Service, WAIT_MS } from "../../support/service/service.mjs";
import { until } from "../../support/wait.mjs";

/** @typedef {import("../../support/service/release.mjs").Release} Release */

/** The default handler time of `work`. One process can then serve 31 users who each send it once a second. */
export const WORK_MS = 32;

/**
 * @param {string} language @param {number} count
 * @param {Release & { test?: import("node:test").TestContext, balancing?: import("../../support/service/balancer.mjs").Balancing }} [options]
 */
export async function startReplicas(language, count, { test, balancing, ...release } = {}) {
  const cwd = fileURLToPath(new URL(".", import.meta.url));
  const env = { ...OPEN_ADMIN_PORT, STARLING_SERVER__SHARDS: "2", STARLING_SERVER__PACK_SHARDS: "false", ...release.env };
  const service = new Service({ command: script(language, "server"), cwd, ...release, env }, { test });
  if (release.mode === "stock" || release.mode === "cluster") await service.startRedis();
  await service.addMany(count);
  await service.healthy();
  await service.startBalancer(balancing);
  return service;
}

export class User {
  /** @type {string | undefined} the host name of its replica */
  replica;
  disconnects = 0;
  /** The attempts to connect that have failed. */
  failures = 0;
  /** How many `news` events this user has missed, from the gaps in each replica's numbers. */
  missed = 0;
  socket;
  /** @type {Map<string, number>} */
  #lastNews = new Map();
  /** @type {number[]} when each event without an ack was sent on this connection */
  #pending = [];
  #lastAckMs = 0;

  /** With `isSticky`, the query for sticky sessions changes at each reconnect, as a cookie of the session would. @param {string} url @param {{ isSticky?: boolean, auth?: object }} [options] */
  constructor(url, { isSticky = false, auth } = {}) {
    const query = { user: crypto.randomUUID() };
    this.socket = io(url, { forceNew: true, query, auth });
    if (isSticky) this.socket.io.on("reconnect_attempt", () => (this.socket.io.opts.query = { user: crypto.randomUUID() }));
    this.socket.on("replica", (/** @type {string} */ name) => (this.replica = name));
    this.socket.on("connect_error", () => this.failures++);
    this.socket.on("disconnect", () => {
      this.disconnects++;
      this.#pending = [];
    });
    this.socket.on("news", (/** @type {string} */ sender, /** @type {number} */ number) => {
      this.missed += number - 1 - (this.#lastNews.get(sender) ?? number - 1);
      this.#lastNews.set(sender, number);
    });
  }

  get hasUpgraded() {
    return hasWebSocket(this.socket) && this.replica !== undefined;
  }

  /**
   * The latency of the user's last ack, or the age of its oldest unacked event if that is greater. Infinite while
   * disconnected.
   */
  get waitMs() {
    return this.socket.connected ? Math.max(this.#lastAckMs, performance.now() - (this.#pending[0] ?? Infinity)) : Infinity;
  }

  /** @param {number} ms */
  work(ms) {
    if (!this.socket.connected) return;
    const [pending, sentAt] = [this.#pending, performance.now()];
    pending.push(sentAt);
    this.socket.emit("work", ms, "x".repeat(100), () => {
      pending.shift();
      this.#lastAckMs = performance.now() - sentAt;
    });
  }
}

export class Users {
  /** @type {User[]} */
  all = [];
  /** @type {NodeJS.Timeout[]} */
  #timers = [];
  #service;

  /** Creates an empty group of users, who disconnect when the service closes. @param {Service} service */
  constructor(service) {
    this.#service = service;
    service.defer(() => {
      this.rest();
      for (const { socket } of this.all) socket.close();
    });
  }

  /** Adds users wherever the balancer puts them. @param {number} count @param {ConstructorParameters<typeof User>[1]} [options] */
  async add(count, options) {
    const added = Array.from({ length: count }, () => new User(this.#service.url, options));
    this.all.push(...added);
    await until(() => added.every((user) => user.hasUpgraded), WAIT_MS, () => "the users to connect and upgrade");
    return added;
  }

  /** Gives every replica exactly this many users. @param {number} each @param {ConstructorParameters<typeof User>[1]} [options] */
  async fill(each, options) {
    const total = each * this.#service.instances.length;
    while (this.all.length < total) {
      for (const user of await this.add(Math.min(total - this.all.length + 1, 30), options)) {
        if (this.at(user.replica).length <= each) continue;
        user.socket.close();
        this.all = this.all.filter((other) => other !== user);
      }
    }
  }

  /** The connected users of a replica. @param {string | undefined} replica */
  at(replica) {
    return this.all.filter((user) => user.socket.connected && user.replica === replica);
  }

  /** The number of connected users of each replica, oldest first. */
  get spread() {
    return this.#service.instances.map(({ machine }) => this.at(machine.name).length);
  }

  /** @param {"disconnects" | "failures" | "missed"} counter */
  total(counter) {
    return this.all.reduce((total, user) => total + user[counter], 0);
  }

  /** The share of the users whose acks take less than this. @param {number} ms */
  shareBelow(ms) {
    return this.all.filter((user) => user.waitMs < ms).length / this.all.length;
  }

  /** The highest of the replicas' median ack latencies. */
  get slowestMedianMs() {
    const waits = this.#service.instances.map(({ machine }) => this.at(machine.name).map((user) => user.waitMs));
    return Math.max(...waits.map((each) => each.toSorted((one, other) => one - other)[each.length >> 1] ?? 0));
  }

  /** Makes each of these users send `work` once a second. @param {{ users?: User[], ms?: number }} [load] */
  keepBusy({ users = this.all, ms = WORK_MS } = {}) {
    // Each user sends at a fixed offset within the second, however late a timer is.
    let sent = 0;
    const start = performance.now();
    const sendDue = () => {
      while (sent < ((performance.now() - start) * users.length) / 1000) users[sent++ % users.length].work(ms);
    };
    this.#timers.push(setInterval(sendDue, 500 / users.length));
  }

  rest() {
    for (const timer of this.#timers.splice(0)) clearInterval(timer);
  }
}
