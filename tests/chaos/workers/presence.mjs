// The application's list of users, which only its handlers of `online` and `offline` write, and users who come and go.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { pause } from "../../support/wait.mjs";
import { Client } from "./client.mjs";
import { now } from "./clock.mjs";
import { WAIT_MS, offlineAfter } from "./setup.mjs";

/** For each user who comes in a step, how many steps later each of its tabs closes. */
const VISITS = [[1], [1], [1, 2]];
/** Tabs open and close at these intervals, so that some do while the step's fault takes effect. */
const INTERVAL_MS = 100;

export class Presence {
  #options;
  #store;
  #visitors = 0;
  /** @type {{client: Client, stepsLeft: number}[]} */
  #tabs = [];
  /** @type {{at: number, missing: string[], extra: string[]}[]} */
  #comparisons = [];

  /** @param {import("./setup.mjs").Setup & {dir: string, clients: number, inFlight: number}} options */
  constructor(options) {
    [this.#options, this.#store] = [options, join(options.dir, "presence.jsonl")];
    writeFileSync(this.#store, "");
  }

  /** What all workers have appended, in the order of their writes. */
  get #events() {
    return readFileSync(this.#store, "utf8").split("\n").slice(0, -1).map((line) => JSON.parse(line));
  }

  /** The part of the trial's record that `check/presence.mjs` reads. */
  get record() {
    const visitors = this.#tabs.flatMap(({ client }) => client.records);
    return { offlineAfter: offlineAfter(this.#options), signIn: this.#options.signIn, events: this.#events, comparisons: this.#comparisons, visitors };
  }

  /**
   * Closes the tabs whose time is over, and opens those of new users.
   * @param {() => {name: string, url: string}} chooseNode
   */
  async changeVisitors(chooseNode) {
    for (const tab of this.#tabs) if (--tab.stepsLeft === 0) await pause(INTERVAL_MS).then(() => tab.client.close());
    for (const visit of VISITS) {
      // A client with such an index has no group, and so takes no part in the traffic.
      const index = 11 * (this.#options.clients + this.#visitors++) + 10;
      for (const stepsLeft of visit) {
        const client = new Client(index, this.#options, chooseNode);
        client.open();
        this.#tabs.push({ client, stepsLeft });
        await pause(INTERVAL_MS);
      }
    }
  }

  /**
   * Waits until the list equals the users of these clients and of the open tabs, and records what still differs.
   * @param {Client[]} clients
   */
  async compare(clients) {
    const deadline = now() + WAIT_MS;
    for (; ; await pause(INTERVAL_MS)) {
      const connected = new Set([...clients, ...this.#tabs.map(({ client }) => client)].filter(({ node }) => node).map(({ name }) => name));
      const stored = new Map(this.#events.map(({ user, online }) => [user, online]));
      const missing = [...connected].filter((user) => !stored.get(user));
      const extra = [...stored.keys()].filter((user) => stored.get(user) && !connected.has(user));
      if (missing.length + extra.length === 0 || now() > deadline) return void this.#comparisons.push({ at: now(), missing, extra });
    }
  }
}
