// Clients, page requests and jobs that all emit to one room, and the check of what each connection has received.
//
// Without recovery, a client misses what is emitted while it reconnects, as on stock servers. A connection must
// therefore receive each event that was emitted after it began and confirmed `IN_FLIGHT_MS` before it ended. Up to its
// last event, it must also receive those of each source in order and without a gap.

import { createInterface } from "node:readline";
import { io } from "socket.io-client";
import { waitFor } from "../../support/report.mjs";
import { pause } from "../../support/wait.mjs";

/**
 * @typedef {{ key: string, sent: number, confirmed: number }} Emitted
 * @typedef {{ name: string, began: number, ended: number, keys: Set<string>, last: Map<string, number> }} Connection
 */

const TRANSPORTS = [["websocket"], ["polling"], ["polling", "websocket"]];
/** Node.js inflates each message in its thread pool, so with compression the clients would fall behind. */
const CLIENT = { forceNew: true, perMessageDeflate: false, reconnectionDelay: 100, reconnectionDelayMax: 500 };
/** A client emits once in so many intervals, and the pages and each job once in every one. */
const CLIENT_INTERVALS = 10;
const IN_FLIGHT_MS = 1000;
const WAIT_MS = 60_000;

const clock = (time = Date.now()) => new Date(time).toISOString().slice(11, -1);

export class Load {
  totals = { connections: 0, deliveries: 0, pages: 0 };
  /** @type {Emitted[]} those that have not been checked */
  #emitted = [];
  /** @type {Connection[]} */
  #connections = [];
  /** @type {string[]} */
  #faults = [];
  /** @type {Set<Promise<void>>} */
  #openPages = new Set();
  #clients;
  #interval;
  #pageTimer;

  /** @param {string} url @param {number} clients @param {number} interval in ms */
  constructor(url, clients, interval) {
    this.#interval = interval;
    this.#clients = Array.from({ length: clients }, (_, user) => this.#connect(url, user));
    this.#pageTimer = setInterval(() => {
      const page = this.#requestPage(url).finally(() => this.#openPages.delete(page));
      this.#openPages.add(page);
    }, interval);
  }

  /** Resolves when the pages that have been requested so far have ended. */
  drain = () => Promise.all(this.#openPages);

  /** Waits until all clients are connected, and then for long enough that the present instances are checked. */
  async observe() {
    await waitFor("all clients to connect", () => this.#clients.every(({ connected }) => connected), WAIT_MS);
    await pause(2 * IN_FLIGHT_MS);
  }

  /** Makes a job emit, and returns the function that ends it. @param {import("./deployment.mjs").Running} job */
  async drive({ machine, program }) {
    const [source, { stdin, stdout }] = [`job-${machine.address}`, program.child];
    const lines = createInterface(stdout)[Symbol.asyncIterator]();
    const send = async (key) => {
      stdin.write(`${key}\n`);
      if ((await lines.next()).done) throw new Error(`${source} has exited: ${program.output.slice(-1000)}`);
    };
    const emitAll = async () => {
      for (let n = 1; stdin.writable; n += 1) await Promise.all([this.#emit(source, n, send), pause(this.#interval)]);
    };
    await this.#emit(source, 0, send);
    const done = emitAll().catch((error) => this.#fault(error.message));
    return async () => {
      stdin.end();
      await done;
      if ((await program.exited) !== 0) this.#fault(`${source} has failed`);
    };
  }

  /** Returns the faults since the last call. */
  async verify() {
    const emitted = this.#emitted.splice(0);
    const missed = () =>
      this.#connections.flatMap(({ name, began, ended, keys }) =>
        emitted
          .filter(({ key, sent, confirmed }) => sent > began && confirmed + IN_FLIGHT_MS < ended && !keys.has(key))
          .map(({ key, sent }) => `${clock(sent)} ${name} (from ${clock(began)}, for ${ended - began} ms) missed ${key}`),
      );
    await waitFor("the last events", () => missed().length === 0, 10_000).catch(() => {});
    return [...this.#faults.splice(0), ...missed()];
  }

  async stop() {
    clearInterval(this.#pageTimer);
    for (const client of this.#clients) client.disconnect();
    await this.drain();
  }

  /** @param {string} text */
  #fault(text) {
    this.#faults.push(`${clock()} ${text}`);
  }

  /** @param {string} source @param {number} n @param {(key: string) => Promise<unknown>} send */
  async #emit(source, n, send) {
    const [key, sent] = [`${source} ${n}`, Date.now()];
    await send(key);
    this.#emitted.push({ key, sent, confirmed: Date.now() });
  }

  /** Pages go to any instance, so each is a source of its own. @param {string} url */
  async #requestPage(url) {
    const source = `page-${this.totals.pages++}`;
    const post = async () => {
      const response = await fetch(`${url}/${source}`, { method: "POST", signal: AbortSignal.timeout(WAIT_MS) });
      if ((await response.text()) !== "page") throw new Error(`status ${response.status}`);
    };
    await this.#emit(source, 0, post).catch((error) => this.#fault(`${source} failed: ${error.cause ?? error.message}`));
  }

  /** @param {string} url @param {number} user */
  #connect(url, user) {
    const transports = TRANSPORTS[user % TRANSPORTS.length];
    const client = io(url, { ...CLIENT, transports, query: { user } });
    /** @type {Connection} */
    let connection;
    // The client passes on the events that precede the server's CONNECT before its own `connect`.
    client.io.on("open", () => {
      const name = `${transports.join("+")}-${user}.${this.totals.connections++}`;
      connection = { name, began: Infinity, ended: Infinity, keys: new Set(), last: new Map() };
      this.#connections.push(connection);
    });
    client.on("connect", () => {
      connection.began = Date.now();
      // An emit fails when its connection ends, and then need not have arrived.
      this.#chat(client, connection).catch(() => {});
    });
    client.on("disconnect", () => (connection.ended = Date.now()));
    client.on("event", (source, n) => this.#receive(connection, source, n));
    return client;
  }

  /** @param {import("socket.io-client").Socket} client @param {Connection} connection */
  async #chat(client, connection) {
    for (let n = 0; connection.ended === Infinity; n += 1) {
      await this.#emit(connection.name, n, () => client.emitWithAck("say", connection.name, n));
      await pause(CLIENT_INTERVALS * this.#interval);
    }
  }

  /** @param {Connection} connection @param {string} source @param {number} n */
  #receive({ name, keys, last }, source, n) {
    const previous = last.get(source) ?? n - 1;
    if (n !== previous + 1) this.#fault(`${name} received ${source} ${n} after ${previous}`);
    last.set(source, n);
    keys.add(`${source} ${n}`);
    this.totals.deliveries += 1;
  }
}
