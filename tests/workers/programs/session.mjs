// Runs one program on one deployment, and records what the users and the application observe in each step.

import { INSTANCES, namespaceIn } from "./values.mjs";

/**
 * @typedef {import("./generate.mjs").Step} Step
 * @typedef {object} User
 * @property {import("socket.io-client").Socket} socket
 * @property {string} id
 * @property {number} instance
 * @property {string} namespace
 * @property {unknown[][]} events Those since the last step.
 * @property {Record<string, any>} arrival
 * @property {Promise<unknown>} departure
 */

/** Longer than the harness waits for an instance, whose error has more details. */
const STEP_MS = 120_000;

/** Sorts the lists in a value, whose order Socket.IO does not define. @param {any} value @returns {any} */
function sorted(value) {
  if (Array.isArray(value)) return value.map(sorted).sort((a, b) => (JSON.stringify(a) < JSON.stringify(b) ? -1 : 1));
  return value?.rooms ? { ...value, rooms: sorted(value.rooms) } : value;
}

/**
 * A stream's length depends on how long its instance takes to start. This replaces a stream that is complete and in
 * order with the list of its rooms.
 * @param {unknown[][]} events @param {number} items
 */
function withoutLength(events, items) {
  const start = events.findIndex(([name]) => name === "stream");
  if (start < 0) return events;
  const received = events.slice(start).map(([, room, item]) => `${room} ${item?.number}`);
  const rooms = [...new Set(events.slice(start).map(([, room]) => room))];
  const complete = Array.from({ length: items }, (_, n) => rooms.map((room) => `${room} ${n + 1}`)).flat();
  return [...events.slice(0, start), ["stream", `${received}` === `${complete}` ? rooms : `of ${items} items: ${received}`]];
}

export class Session {
  #deployment;
  #lane;
  /** @type {User[]} */
  #users = [];
  /** @type {Map<string, string>} for each socket id, a name that is the same in all deployments */
  #names = new Map();

  /**
   * @param {import("./deployment.mjs").Deployment} deployment
   * @param {number} lane The index of this test program among those that run at once, each in its own namespaces. Only
   *   lane 0 can replace, stall or block an instance.
   */
  constructor(deployment, lane) {
    this.#lane = lane;
    this.#deployment = deployment;
  }

  /** Returns the observations after the users' arrival, and after each step. @param {import("./generate.mjs").Program} program */
  async run({ users, steps }) {
    const observations = [await this.#observe("arrival", () => this.#connectAll(users))];
    for (const step of steps) {
      const onlyEmits = step.operations?.every(({ op }) => op === "emit");
      observations.push(await this.#observe(step.step, () => this.#take(step), !onlyEmits));
    }
    observations.push(await this.#observe("end", () => this.#users.forEach(({ socket }) => socket.disconnect())));
    return observations;
  }

  /** @param {Step} step @returns {Promise<unknown[] | void>} the results of its operations */
  async #take(step) {
    const user = this.#users[step.user];
    switch (step.step) {
      case "act": {
        const { id, namespace, instance } = user;
        const canReply = (/** @type {User} */ callee) => callee.socket.connected && callee.namespace === namespace;
        const operations = step.operations.filter(({ op, sid }) => op !== "call" || canReply(this.#users[sid.is]));
        return this.#request(instance, "act", { id, namespace, operations });
      }
      case "job":
        return this.#request(step.instance, "job", { ...step, namespace: namespaceIn(this.#lane, "/") });
      case "connect":
        user.socket.disconnect();
        await user.departure;
        return this.#connect(step.user, step);
      case "close":
        return void user.socket.disconnect();
      case "replace":
        return this.#replace(step);
      case "chain": {
        const namespace = namespaceIn(this.#lane, "/");
        const turns = step.turns.map(({ by, operations }) => [by, this.#withIds({ namespace, operations })]);
        return (await this.#deployment.chain(step.instance, step.fault, turns, this.#clientsIn(namespace))).flat();
      }
      case "cross": {
        const { id, namespace, instance } = user;
        const [own, other] = [step.needless, step.operations].map((operations) => this.#withIds({ namespace, operations }));
        return this.#deployment.cross(instance, { ...own, id }, other, this.#clientsIn(namespace));
      }
      case "turn":
        return void (await this.#request(step.instance, step.by, this.#requestOf(step)));
      case "outage":
        return this.#outlast(step.outage, step.turns);
      default:
        throw new Error(`${step.step} is not a step`);
    }
  }

  /** @param {Step} turn */
  #requestOf({ user, operation }) {
    return { namespace: namespaceIn(this.#lane, "/"), id: this.#users[user]?.id, operations: [operation] };
  }

  /** @param {import("./outage.mjs").Outage} outage @param {Step[]} turns */
  async #outlast(outage, turns) {
    await outage.join();
    for (const turn of turns) await this.#deployment.turn(outage, turn.instance, turn.by, this.#withIds(this.#requestOf(turn)));
    await outage.ended;
    const empty = { namespace: namespaceIn(this.#lane, "/"), operations: [] };
    const jobs = turns.filter(({ by }) => by === "job").map(({ instance }) => this.#request(instance, "job", empty));
    await Promise.all([...jobs, ...Array.from({ length: INSTANCES }, (_, instance) => this.#request(instance, "act", empty))]);
  }

  /** The users of the old instance receive the new one's first events, and then move to it. @param {Step} step */
  async #replace(step) {
    const stopPredecessor = await this.#deployment.succeed(step.instance, this.#withIds(step));
    const { results, items } = await this.#request(step.instance, "started", { namespace: "/" });
    for (const user of this.#users) user.events = withoutLength(user.events, items);
    for (const [index, { instance, arrival, events }] of this.#users.entries()) {
      if (instance !== step.instance) continue;
      await this.#take({ ...arrival, step: "connect", user: index });
      this.#users[index].events.unshift(...events);
    }
    await stopPredecessor();
    return results;
  }

  /** @param {Record<string, any>[]} arrivals */
  async #connectAll(arrivals) {
    await Promise.all(arrivals.map((arrival, index) => this.#connect(index, arrival)));
  }

  /** @param {number} index @param {Record<string, any>} arrival */
  async #connect(index, arrival) {
    const { instance, transport = "websocket", rooms = [] } = arrival;
    const namespace = namespaceIn(this.#lane, arrival.namespace ?? "/");
    const name = this.#users[index] ? `${this.#names.get(this.#users[index].id)}+` : `user ${index}`;
    const user = { instance, namespace, arrival, events: [] };
    user.socket = await this.#deployment.connect(instance, index, { namespace, transports: [transport], auth: { rooms } }, (socket) => {
      socket.on("disconnect", (reason) => user.events.push(["disconnect", reason]));
      socket.onAny((event, ...args) => {
        if (typeof args.at(-1) === "function") args.pop()({ name, args });
        const isLeftToChance = event === "volatile" && transport === "polling";
        if (event !== "barrier" && !isLeftToChance) user.events.push([event, ...args]);
      });
    });
    const { id } = user.socket;
    this.#names.set(id, name);
    this.#users[index] = Object.assign(user, { id, departure: this.#deployment.departureOf(id) });
  }

  /** @param {number} instance @param {string} name @param {{ namespace: string }} request */
  #request(instance, name, request) {
    return this.#deployment.request(instance, name, this.#withIds(request), this.#clientsIn(request.namespace));
  }

  /** @param {string} namespace */
  #clientsIn(namespace) {
    return this.#users.filter((user) => user.namespace === namespace).map(({ socket }) => socket);
  }

  /** @param {string} what @param {() => unknown} action @param {boolean} [readsRooms] */
  async #observe(what, action, readsRooms = true) {
    let timer;
    const late = new Promise((_, reject) => {
      timer = setTimeout(() => reject(new Error(`the step "${what}" has not settled`)), STEP_MS);
    });
    const observe = async () => ({
      results: this.#withNames((await action()) ?? []).map(sorted),
      users: await Promise.all(this.#users.map((user) => this.#stateOf(user, readsRooms))),
    });
    return Promise.race([observe(), late]).finally(() => clearTimeout(timer));
  }

  /** @param {User} user @param {boolean} readsRooms */
  async #stateOf(user, readsRooms) {
    const state = user.socket.connected ? { rooms: readsRooms ? await user.socket.emitWithAck("rooms") : undefined } : await user.departure;
    return { ...sorted(this.#withNames(state)), events: user.events.splice(0) };
  }

  /** @param {object} value */
  #withIds(value) {
    return JSON.parse(JSON.stringify(value, (_, item) => (item?.$ === "user" ? this.#users[item.is].id : item)));
  }

  /** @param {unknown} value */
  #withNames(value) {
    return JSON.parse([...this.#names].reduce((text, [id, name]) => text.replaceAll(id, name), JSON.stringify(value)));
  }
}
