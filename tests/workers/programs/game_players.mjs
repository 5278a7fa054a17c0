// The players of one generated program with games, on a cluster or on one stock process.

import { WAIT_MS } from "../../support/service/service.mjs";
import { until } from "../../support/wait.mjs";

/**
 * @typedef {import("socket.io-client").Socket} Socket
 * @typedef {import("../../support/service/instance.mjs").Instance} Instance
 * @typedef {{ table: number } | { made: number } | { mistyped: number }} Target
 * @typedef {{ call: "join", target: Target } | { call: "create", by: string } | { call: "play" | "rename" | "leave" }} Call
 * @typedef {{ step: "calls", user: number, calls: Call[] } | { step: "rush", users: number[], target?: Target }
 *   | { step: "reconnect", user: number, instance: number } | { step: "fetch", target: Target, instance: number }} Step
 * @typedef {{ socket: Socket, events: unknown[][], process?: string, title?: string }} Player
 */

/** The options of each user's client. */
export const CLIENTS = [{}, {}, { transports: ["websocket"] }, { transports: ["polling"] }];

/** @param {Socket} socket @param {string} name @param {unknown} [value] */
export const request = (socket, name, value = 0) => socket.timeout(WAIT_MS).emitWithAck(name, value);

export class Players {
  /** How often a connected player's process has changed. */
  moves = 0;
  #instances;
  #lane;
  #serial = 0;
  /** @type {Player[]} */
  #players = [];
  /** @type {Map<string, string>} the PIN of each created game, by its title */
  #pins = new Map();
  /** @type {Map<string, string>} the process of each game, by its title */
  #processes = new Map();

  /** @param {Instance[]} instances @param {number} lane It sets this program's games apart from those of the others. */
  constructor(instances, lane) {
    this.#instances = instances;
    this.#lane = lane;
  }

  async connect() {
    await Promise.all(CLIENTS.map((_, user) => this.#connect(user, this.#lane + user)));
    return this.observe();
  }

  /** Returns the results of a step, and what each player has received and sees afterwards. @param {Step} step */
  async run(step) {
    const results = await this.#perform(step);
    const players = await this.observe();
    if (step.step !== "rush") return { results, players };
    // The joins have no fixed order, and what a player receives while it changes games depends on that.
    return { players: players.map(({ events, state }, user) => ({ state, events: step.users.includes(user) ? [] : events.toSorted() })) };
  }

  /** The reply to `state` follows the earlier events of a player's game, because the same process sends both. */
  observe() {
    return Promise.all(this.#players.map(async (player) => {
      const { process, ...state } = await request(player.socket, "state");
      if (player.process && player.process !== process) this.moves++;
      Object.assign(player, { process, title: state.title });
      return { events: player.events.splice(0), state };
    }));
  }

  /** The players and the games of a process. @param {string} process */
  in(process) {
    const users = [...this.#players.keys()].filter((user) => this.#players[user].process === process);
    return { users, titles: [...this.#processes].filter(([, holder]) => holder === process).map(([title]) => title) };
  }

  /** Waits until the server has closed these players. @param {number[]} users */
  closed(users) {
    return until(() => users.every((user) => !this.#players[user].socket.connected), WAIT_MS, () => "the players of a crashed process to be closed");
  }

  /** Replaces the clients of players whose games are gone. @param {number[]} users */
  async replace(users) {
    for (const user of users) this.#players[user].socket.disconnect();
    await Promise.all(users.map((user) => this.#connect(user, user)));
    return this.observe();
  }

  /** @param {Step} step */
  async #perform(step) {
    if (step.step === "calls") return Promise.all(step.calls.map((call) => this.#call(step.user, call)));
    if (step.step === "reconnect") return this.#reconnect(step.user, step.instance);
    if (step.step === "fetch") return (await fetch(`${this.#instance(step.instance).url}/games/${this.#keyOf(step.target)}`)).json();
    const target = step.target ?? { table: `rush${++this.#serial}` };
    return Promise.all(step.users.map((user) => this.#call(user, { call: "join", target })));
  }

  /** @param {number} user @param {Call} call */
  async #call(user, call) {
    const serial = ++this.#serial;
    const values = {
      join: () => ({ game: this.#keyOf(call.target) }),
      create: () => ({ title: `game-${this.#lane}-${serial}`, by: call.by }),
      rename: () => `nick${serial}`,
    };
    const { process, pin, ...result } = await request(this.#players[user].socket, call.call, values[call.call]?.() ?? serial);
    if (process) this.#processes.set(result.title, process);
    if (pin) this.#pins.set(result.title, pin);
    return result;
  }

  /** @param {Target} target */
  #keyOf({ table, made, mistyped = 0 }) {
    if (table !== undefined) return `table-${this.#lane}-${table}`;
    return this.#pins.get([...this.#pins.keys()].sort()[made % this.#pins.size]) ?? `unknown-${this.#lane}-${mistyped}`;
  }

  /** @param {number} user @param {number} instance */
  async #reconnect(user, instance) {
    const { socket, title } = this.#players[user];
    const others = this.#players.filter((other) => title && other.title === title && other.socket !== socket);
    // Only another player can show that the server has handled a disconnect.
    if (others.length === 0) await request(socket, "leave");
    socket.disconnect();
    await until(() => others.every(({ events }) => events.length > 0), WAIT_MS, () => `user ${user} to leave ${title}`);
    await this.#connect(user, instance);
  }

  /** @param {number} user @param {number} instance */
  async #connect(user, instance) {
    const events = [];
    const auth = { user: `user${user}` };
    const socket = await this.#instance(instance).connect({ ...CLIENTS[user], auth, timeout: WAIT_MS });
    socket.onAny((name, ...values) => {
      if (name === "created") this.#pins.set(values[0].title, values[0].pin);
      events.push(name === "created" ? [name, values[0].title] : [name, ...values]);
    });
    socket.on("connect", () => events.push(["connect"]));
    this.#players[user] = { socket, events };
  }

  /** @param {number} number */
  #instance(number) {
    return this.#instances[number % this.#instances.length];
  }
}
