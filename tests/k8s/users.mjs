// The users of the trials' application: stock Socket.IO clients and page requests, and the checks of what they saw.
//
// Each client's requests return to it as events, and each POST is broadcast to all clients. No request is repeated.

import { writeFileSync } from "node:fs";
import { Agent, request } from "node:http";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { Client } from "../chaos/workers/client.mjs";
import { now } from "../chaos/workers/clock.mjs";
import { check, seconds, sum, waitFor } from "../support/report.mjs";

/** @typedef {{ at: number, ms: number, version?: string, failure?: string }} Page */

const SETUP = { groups: 1, signIn: "handshake", roundTrip: 0 };
const PER_SECOND = { requestsPerClient: 1, pagesPerClient: 0.4, broadcasts: 10 };
const PAGE_TIMEOUT_MS = 10_000;
/** How long the last events may take to arrive. */
const SETTLE_MS = 15_000;
const EXAMPLES = 5;

/**
 * @param {string[]} findings
 * @param {string} what
 */
function checkCount(findings, what) {
  const examples = findings.slice(0, EXAMPLES).map((finding) => `\n  ${finding}`);
  check(findings.length === 0, `${findings.length} ${what}${examples.join("")}`);
}

export class Users {
  #url;
  #folder;
  #clients;
  /** As an ingress controller does, it keeps connections open. Without a timeout, it would ignore the header `Keep-Alive`. */
  #agent = new Agent({ keepAlive: true, timeout: 60_000 });
  /** @type {Promise<Page>[]} */
  #pages = [];
  #broadcasts = 0;
  /** @type {NodeJS.Timeout[]} */
  #timers = [];

  /** @param {string} url @param {string} folder For the clients' records. @param {number} clients */
  constructor(url, folder, clients) {
    const service = { name: "service", url };
    [this.#url, this.#folder] = [url, folder];
    this.#clients = Array.from({ length: clients }, (_, index) => new Client(index, SETUP, () => service));
  }

  /** Connects the clients and starts the traffic. */
  async start() {
    for (const client of this.#clients) client.open();
    await this.#served();
    const every = (perSecond, action) => this.#timers.push(setInterval(action, 1000 / perSecond));
    const clients = this.#clients.length;
    let requests = 0;
    every(PER_SECOND.requestsPerClient * clients, () => this.#clients[requests++ % clients].request());
    every(PER_SECOND.pagesPerClient * clients, () => this.#pages.push(this.#load("GET", "/")));
    every(PER_SECOND.broadcasts, () => this.#pages.push(this.#load("POST", `/${++this.#broadcasts}`)));
  }

  /** The versions of the application that have served pages so far, in the order of their first. */
  async versions() {
    return [...new Set((await Promise.all(this.#pages)).flatMap(({ version }) => version ?? []))];
  }

  /** How many broadcasts have been requested so far. */
  get broadcasts() {
    return this.#broadcasts;
  }

  /** How often a client has reconnected so far. */
  get reconnects() {
    return sum(this.#clients.map(({ record }) => record.connections.length - 1));
  }

  /** Ends the traffic, and checks what the users saw. */
  async verify() {
    for (const timer of this.#timers) clearInterval(timer);
    const pages = await Promise.all(this.#pages);
    await this.#served();
    const findings = () => this.#clients.map((client) => this.#findings(client));
    // The check below reports what is still missing.
    await waitFor("the last events", () => findings().every(({ lost }) => lost.length === 0), SETTLE_MS).catch(() => {});
    const all = findings();
    const of = (kind) => all.flatMap((found) => found[kind]);
    const failures = pages.filter(({ failure }) => failure).map(({ at, failure }) => `${clockTime(at)} ${failure}`);
    const slowest = seconds(Math.max(...pages.map(({ ms }) => ms)));
    checkCount(failures, `of ${pages.length} page requests failed; the slowest took ${slowest}`);
    checkCount(of("lost"), `of ${sum(of("expected"))} events were lost`);
    checkCount(of("repeated"), "events were repeated");
    checkCount(of("unrecovered"), `of ${this.reconnects} reconnects began a new session`);
  }

  /** Disconnects the clients, and saves their records. */
  stop() {
    for (const timer of this.#timers) clearInterval(timer);
    for (const client of this.#clients) client.close();
    this.#agent.destroy();
    const readable = (key, value) => (/^at$|At$/.test(key) && value ? clockTime(value) : value);
    const lines = this.#clients.map(({ record }) => `${JSON.stringify(record, readable)}\n`);
    writeFileSync(join(this.#folder, "record.jsonl"), lines.join(""));
  }

  /** Waits until a worker has replied to a new request of every client. */
  #served() {
    const since = now();
    return waitFor("all clients to be served", () => {
      const waiting = this.#clients.filter((client) => !client.isServedSince(since));
      for (const client of waiting) client.request();
      if (waiting.length > 0) throw new Error(`${waiting.length} are not, such as ${waiting[0]}`);
      return true;
    });
  }

  /** @param {Client} client */
  #findings({ name, record: { connections, transports } }) {
    const who = `${name} (${transports})`;
    // The library discards what it has not written when its transport closes, as with any server.
    const written = connections.flatMap(({ sent }) => sent).filter(({ writtenAt }) => writtenAt);
    const expected = [
      ...written.map(({ n }) => `${name}#${n}`),
      ...Array.from({ length: this.#broadcasts }, (_, index) => `page#${index + 1}`),
    ];
    const [seen, repeated] = [new Set(), []];
    for (const { source, n, at } of connections.flatMap(({ received }) => received)) {
      if (seen.has(`${source}#${n}`)) repeated.push(`${clockTime(at)} ${who} received ${source}#${n} again`);
      seen.add(`${source}#${n}`);
    }
    const lost = expected.filter((event) => !seen.has(event)).map((event) => `${who} did not receive ${event}`);
    const unrecovered = connections.slice(1).flatMap(({ at, recovered }) => (recovered ? [] : `${clockTime(at)} ${who}`));
    return { expected: expected.length, lost, repeated, unrecovered };
  }

  /**
   * Every second request opens a connection of its own.
   * @param {string} method
   * @param {string} path
   * @returns {Promise<Page>}
   */
  async #load(method, path) {
    const [at, agent] = [now(), this.#pages.length % 2 === 0 && this.#agent];
    const options = { method, agent, signal: AbortSignal.timeout(PAGE_TIMEOUT_MS) };
    try {
      const response = await new Promise((resolve, reject) => {
        request(this.#url + path, options, resolve).on("error", reject).end();
      });
      const body = await text(response);
      if (response.statusCode !== 200) throw new Error(`${response.statusCode} ${body.trim()}`);
      return { at, ms: now() - at, version: body };
    } catch (error) {
      return { at, ms: now() - at, failure: `${method} ${path}: ${error.message}` };
    }
  }
}

/**
 * A time of `now` as the pods' logs state it.
 * @param {number} at
 */
function clockTime(at) {
  return new Date(Date.now() - now() + at).toISOString();
}
