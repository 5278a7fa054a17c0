// Three instances of server.mjs or server.py in one mode, each with a client in /control. Many programs share them.

import { EventEmitter } from "node:events";
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { programOf } from "../../support/service/release.mjs";
import { script, Service, WAIT_MS } from "../../support/service/service.mjs";
import { until } from "../../support/wait.mjs";
import { INSTANCES, namespaceIn, OUTAGE_LANES, STORED } from "./values.mjs";

/**
 * @typedef {import("socket.io-client").Socket} Socket
 * @typedef {import("../../support/service/release.mjs").Release} Release
 */

const cwd = fileURLToPath(new URL(".", import.meta.url));
/**
 * How long an instance is paused or loses packets during a `chain` step, even if a call is waiting for that instance.
 * Packet loss is shorter, because QUIC's retransmissions would otherwise back off for longer than a node waits for a
 * missing earlier event.
 */
const STALL_MS = { pause: 400, loss: 150 };
/**
 * The least time between two packet losses of one instance. Its node waits for missing earlier events for 250 ms in
 * total, and regains that budget in this time. More frequent losses would suspend causal order, as the manual states.
 */
const LOSS_INTERVAL_MS = 2500;
const NAMESPACES = Array.from({ length: OUTAGE_LANES }, (_, lane) => [namespaceIn(lane, "/"), namespaceIn(lane, "/other")]).join();
/** The environment variables of the modes that are variants of the mode `mesh`. */
const VARIANTS = { routed: { STARLING_WORKERS__ROUTE_BY: "query:key" }, tcp: { STARLING_WORKERS__LINKS: "tcp" } };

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
  /** @type {Map<object, Promise<void>>} for each machine, resolves when it may lose packets again */
  #intervals = new Map();
  /**
   * In the mode `routed`, for each instance, a `workers.route_by` key that routes a client to its process.
   * @type {string[]}
   */
  #keys = [];

  /** @param {string} language @param {Release} release Its mode can be one of `VARIANTS`. */
  constructor(language, release) {
    const mode = release.mode in VARIANTS ? "mesh" : release.mode;
    const env = { NAMESPACES, STARLING_WORKERS__HISTORY: mode === "mesh" ? STORED : undefined, ...VARIANTS[release.mode] };
    this.name = release.mode;
    this.#service = new Service({ command: script(language, "server"), cwd, env, ...release, mode });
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
    if (this.name === "routed") await this.#placeKeys();
  }

  /** The instance to which a user connects in order to reach the process of `slot`. @param {number} slot @param {number} user */
  nodeOf(slot, user) {
    return this.name === "routed" ? (slot + user) % INSTANCES : slot;
  }

  /** @param {number} slot @param {number} user @param {object} options @param {(socket: Socket) => void} prepare */
  connect(slot, user, options, prepare) {
    const query = this.name === "routed" ? { key: this.#keys[slot] } : {};
    return this.#slots[this.nodeOf(slot, user)].instance.connect({ ...options, query, timeout: WAIT_MS }, prepare);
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
   * Stalls the instance `stalled`, while the other two make the calls in `turns` alternately. Each call begins when
   * both have applied the previous one. Returns the replies when all effects have reached every instance and `clients`.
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

  /**
   * Makes two requests race. The process of `slot` blocks at the start of the request `blocked`, until the next
   * instance has completed the request `other`. Returns both replies when their effects have reached every instance and
   * `clients`.
   * @param {number} slot @param {object} blocked @param {object} other @param {Socket[]} clients
   */
  async cross(slot, blocked, other, clients) {
    const gate = mkdtempSync(join(tmpdir(), "starling-gate-"));
    const reply = this.request(slot, "act", { ...blocked, gate }, clients);
    const [number, [sender, witness]] = [++this.#barriers, [1, 2].map((n) => this.#slots[(slot + n) % INSTANCES].control)];
    const barriers = [...clients, this.#slots[slot].control].map((socket) => passed(socket, number));
    // The barrier is an event that follows the `other` request. On the mesh, a node still serves the clients of its
    // blocked process, so the barrier's arrival at such a client shows that the node has applied that request.
    const arrival = this.mode === "mesh" ? barriers.at(-1) : passed(witness, number);
    let others;
    try {
      await until(() => existsSync(join(gate, "blocked")), WAIT_MS, () => "the process to block");
      [others] = await Promise.all([sender.emitWithAck("act", { ...other, number }), arrival]);
    } finally {
      rmSync(gate, { recursive: true });
    }
    const [own] = await Promise.all([reply, ...barriers]);
    // Wait for one more empty request, because the blocked process may have replied before it read the changes of
    // `other`.
    await this.request(slot, "act", { ...blocked, operations: [] }, clients);
    return [...own, ...others];
  }

  /**
   * Makes one call during an outage. Resolves when its effects have reached the two instances that run.
   * @param {import("./outage.mjs").Outage} outage @param {number} slot @param {string} name @param {object} request
   */
  async turn({ fault, delays }, slot, name, request) {
    const [number, began, controls] = [++this.#barriers, performance.now(), this.#slots.map(({ control }) => control)];
    if (fault.kind === "split" && slot === (fault.instance + 2) % INSTANCES && name === "act") {
      void passed(controls[fault.instance], number).then(() => delays.push(performance.now() - began));
    }
    const arrivals = controls.filter((_, at) => at !== fault.instance).map((control) => passed(control, number));
    await Promise.all([controls[slot].emitWithAck(name, { ...request, number }), ...arrivals]);
  }

  /** Injects a fault, and returns the function that ends it. @param {import("./pasts.mjs").Fault} fault */
  async disturb({ kind, instance, cutAfterMs }) {
    const [machine, next] = [instance, (instance + 1) % INSTANCES].map((slot) => this.#slots[slot].instance.machine);
    if (kind === "kill") return this.#kill(instance);
    if (kind === "pause") await machine.signal("STOP");
    else if (kind === "split") await machine.cutFrom(next);
    else await machine.block("udp").then(() => machine.block("tcp"));
    const cut = cutAfterMs && sleep(cutAfterMs).then(() => this.disturb({ kind: "cut", instance }));
    return () => (kind === "pause" ? machine.signal("CONT") : Promise.resolve(cut).then(() => machine.unblock()));
  }

  healthy() {
    return this.#service.healthy();
  }

  /** Kills the instance of `slot`, and returns the function that starts its replacement. @param {number} slot */
  async #kill(slot) {
    await this.#service.kill(this.#slots[slot].instance);
    return async () => void (this.#slots[slot] = await this.#admit(await this.#spawn(slot, {})));
  }

  /**
   * Pauses a machine or drops its packets for `STALL_MS`. Returns the function that ends the fault earlier.
   * @param {import("../../support/machines.mjs").Machine} machine @param {"pause" | "loss"} fault
   */
  async #stall(machine, fault) {
    if (fault === "loss") {
      await this.#intervals.get(machine);
      this.#intervals.set(machine, sleep(STALL_MS.loss + LOSS_INTERVAL_MS));
    }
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
    // Only instance 1 fills one shard first. The others spread their few users over all shards, as under a high load.
    const STARLING_SERVER__PACK_SHARDS = String(slot === 1);
    return this.#service.spawn({ ...changes, env: { SLOT: String(slot), STARTUP: JSON.stringify(startup), EMITTER, STARLING_SERVER__PACK_SHARDS } });
  }

  /** @param {import("../../support/service/instance.mjs").Instance} instance */
  async #admit(instance) {
    await this.#service.admit(instance);
    if (this.mode !== "stock") await instance.confirmWorker();
    const control = await instance.connect({ namespace: "/control", timeout: WAIT_MS });
    control.on("left", (id, departure) => this.#departures.emit(id, departure));
    return { instance, control };
  }

  /** A key stays with the process of the instance that has first seen it. */
  async #placeKeys() {
    for (const [key, { instance }] of this.#slots.entries()) {
      const socket = await instance.connect({ namespace: "/control", transports: ["websocket"], query: { key }, timeout: WAIT_MS });
      this.#keys[await socket.emitWithAck("slot")] = String(key);
      socket.disconnect();
    }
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
