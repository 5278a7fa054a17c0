// Three instances of server.mjs or server.py in one mode, each with a client in /control. Many programs share them.

import { EventEmitter } from "node:events";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { programOf } from "../../support/service/release.mjs";
import { script, Service, WAIT_MS } from "../../support/service/service.mjs";
import { until } from "../../support/wait.mjs";
import { INSTANCES, LANES, namespaceIn, STORED } from "./values.mjs";

/**
 * @typedef {import("socket.io-client").Socket} Socket
 * @typedef {import("../../support/service/release.mjs").Release} Release
 */

const cwd = fileURLToPath(new URL(".", import.meta.url));
/**
 * A stall ends by then, also if a turn of its chain waits for the stalled instance. After a longer loss, the senders'
 * retransmissions can be further apart than a node waits for a cause.
 */
const STALL_MS = { pause: 400, loss: 150 };
const NAMESPACES = Array.from({ length: LANES }, (_, lane) => [namespaceIn(lane, "/"), namespaceIn(lane, "/other")]).join();

/** Resolves when a client has received a barrier, or is disconnected. @param {Socket} socket @param {number} number */
function passed(socket, number) {
  return new Promise((resolve) => {
    const check = (/** @type {unknown} */ received) => {
      if (socket.connected && received !== number) return;
      socket.off("barrier", check).off("disconnect", check);
      resolve();
    };
    socket.on("barrier", check).on("disconnect", check);
    check();
  });
}

export class Deployment {
  #service;
  /** @type {{ instance: import("../../support/service/instance.mjs").Instance, control: Socket }[]} */
  #slots = [];
  #departures = new EventEmitter();
  #barriers = 0;

  /** @param {string} language @param {Release} release */
  constructor(language, release) {
    const env = { NAMESPACES, STARLING_WORKERS__HISTORY: release.mode === "mesh" ? STORED : undefined };
    this.#service = new Service({ command: script(language, "server"), cwd, env, ...release });
  }

  get mode() {
    return this.#service.release.mode;
  }

  get output() {
    return this.#service.output;
  }

  /** @param {Release[]} [changes] those of each instance */
  async start(changes = []) {
    if (this.mode !== "mesh") await this.#service.startRedis();
    const instances = [];
    for (let slot = 0; slot < INSTANCES; slot++) instances.push(await this.#spawn(slot, {}, changes[slot]));
    this.#slots = await Promise.all(instances.map((instance) => this.#admit(instance)));
    await this.#service.healthy();
    await this.#awaitSubscriptions();
  }

  /** @param {number} slot @param {object} options @param {(socket: Socket) => void} prepare */
  connect(slot, options, prepare) {
    return this.#slots[slot].instance.connect({ ...options, timeout: WAIT_MS }, prepare);
  }

  /** Resolves to the reason and the rooms that the application sees when a socket disconnects. @param {string} id */
  departureOf(id) {
    return new Promise((resolve) => this.#departures.once(id, resolve));
  }

  /**
   * Sends a request to an instance, and returns the reply when its effects have reached every instance and these clients of its namespace.
   * The instance ends with a broadcast to all, which cannot overtake its earlier operations.
   * @param {number} slot @param {string} name @param {object} request @param {Socket[]} clients
   */
  async request(slot, name, request, clients) {
    const number = ++this.#barriers;
    const barriers = [...clients, ...this.#slots.map(({ control }) => control)].map((socket) => passed(socket, number));
    const [reply] = await Promise.all([this.#slots[slot].control.emitWithAck(name, { ...request, number }), ...barriers]);
    return reply;
  }

  /**
   * Lets the other two instances take turns while one stalls. Each turn begins when both have the effects of the previous one.
   * Returns the replies when all effects have reached every instance and these clients.
   * @param {number} stalled @param {"pause" | "loss"} fault @param {[name: string, request: object][]} turns @param {Socket[]} clients
   */
  async chain(stalled, fault, turns, clients) {
    const running = this.#slots.filter((_, slot) => slot !== stalled).map(({ control }) => control);
    const [replies, barriers] = [[], []];
    const endStall = await this.#stall(this.#slots[stalled].instance.machine, fault);
    for (const [turn, [name, request]] of turns.entries()) {
      const number = ++this.#barriers;
      barriers.push(...[...clients, this.#slots[stalled].control].map((socket) => passed(socket, number)));
      const arrivals = running.map((control) => passed(control, number));
      replies.push(await running[turn % running.length].emitWithAck(name, { ...request, number }));
      await Promise.all(arrivals);
    }
    await Promise.all([endStall(), ...barriers]);
    return replies;
  }

  /** Returns the function that ends the fault. @param {import("../../support/machines.mjs").Machine} machine @param {"pause" | "loss"} fault */
  async #stall(machine, fault) {
    await (fault === "pause" ? machine.signal("STOP") : machine.block(this.mode === "mesh" ? "udp" : "tcp"));
    let ended;
    const end = () => (ended ??= fault === "pause" ? machine.signal("CONT") : machine.unblock());
    setTimeout(end, STALL_MS[fault]).unref();
    return end;
  }

  /** Starts a successor that makes the calls of `startup`. Returns the function that stops its predecessor. @param {number} slot @param {object} startup */
  async succeed(slot, startup) {
    const { instance } = this.#slots[slot];
    this.#slots[slot] = await this.#admit(await this.#spawn(slot, startup));
    return async () => {
      instance.disconnectClients();
      await this.#service.stop(instance);
      await this.#awaitSubscriptions();
    };
  }

  close() {
    return this.#service.close();
  }

  /** @param {number} slot @param {object} startup @param {Release} [changes] */
  #spawn(slot, startup, changes) {
    const EMITTER = join(programOf({ ...this.#service.release, ...changes }), "../../lib/starling/node_modules/starling-worker/dist/emitter.js");
    return this.#service.spawn({ ...changes, env: { SLOT: String(slot), STARTUP: JSON.stringify(startup), EMITTER } });
  }

  /** @param {import("../../support/service/instance.mjs").Instance} instance */
  async #admit(instance) {
    await this.#service.admit(instance);
    if (this.mode !== "stock") await instance.confirmWorker();
    const control = await instance.connect({ namespace: "/control", timeout: WAIT_MS });
    control.on("left", (id, departure) => this.#departures.emit(id, departure));
    return { instance, control };
  }

  /** python-socketio subscribes to Redis in the background, after its first client has connected. */
  async #awaitSubscriptions() {
    if (this.mode === "mesh") return;
    for (const sender of this.#slots.slice(0, 2)) {
      const number = ++this.#barriers;
      let hasArrived = false;
      void Promise.all(this.#slots.map(({ control }) => passed(control, number))).then(() => (hasArrived = true));
      await until(() => hasArrived || void sender.control.emit("barrier", number), WAIT_MS, () => "the subscriptions to Redis");
    }
  }
}
