// A stock client that knows which events it must receive, and records each way in which a fault has touched it.

import { io } from "socket.io-client";
import { until } from "../../support/wait.mjs";

/** @typedef {{ kind: string, stream: string, n: number, at: number }} Event Events of one stream keep their order. */

const WELCOME_MS = 30_000;

export class User {
  /** @type {Set<string>} */
  troubles = new Set();
  /** @type {Map<string, number>} the longest delay of each kind of event, in milliseconds */
  delays = new Map();
  /** @type {string | undefined} the machine of its first worker */
  worker;
  /** @type {Map<number, Event>} */
  #awaited = new Map();
  /** @type {Map<string, number>} */
  #latest = new Map();
  #socket;

  /** @param {import("./fleet.mjs").Instance} home @param {string[]} rooms its own, and its team's @param {string} transport */
  constructor(home, [room, team], transport) {
    Object.assign(this, { home, room, team });
    const auth = { rooms: [room, team, `home:${home.machine.name}`] };
    this.#socket = io(home.url, { forceNew: true, transports: [transport], auth });
    this.#socket.on("welcome", (machine) => (this.worker ??= machine));
    this.#socket.on("event", (event) => this.#receive(event));
    this.#socket.on("disconnect", () => this.troubles.add("disconnected"));
  }

  get isSettled() {
    return this.#awaited.size === 0 || this.troubles.has("disconnected");
  }

  welcomed() {
    return until(() => this.worker && this.#socket.connected, WELCOME_MS, () => `a welcome at ${this.home.machine.name}`);
  }

  /** @param {Event} event */
  expect(event) {
    this.#awaited.set(event.n, event);
  }

  /** Has the application broadcast an event. @param {string} room @param {Event} event @param {Event} ack */
  say(room, event, ack) {
    this.expect(ack);
    this.#socket.emit("say", room, event, () => this.#receive(ack));
  }

  /** Disconnects, and counts what has not arrived as lost. */
  close() {
    if (!this.isSettled) for (const { kind } of this.#awaited.values()) this.troubles.add(`lost ${kind}`);
    this.#socket.off().disconnect();
  }

  /** @param {Event} event */
  #receive({ kind, stream, n, at }) {
    if (!this.#awaited.delete(n)) this.troubles.add(`repeated or foreign ${kind}`);
    else if (n < this.#latest.get(stream)) this.troubles.add(`reordered ${kind}`);
    this.#latest.set(stream, n);
    this.delays.set(kind, Math.max(this.delays.get(kind) ?? 0, Date.now() - at));
  }
}
