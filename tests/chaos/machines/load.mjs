// The users and the jobs during one fault. Events are issued on a schedule, so a job's queue shows in their delay.

import { Emitter } from "@socket.io/redis-emitter";
import { createClient } from "redis";
import { pause } from "../../support/wait.mjs";
import { User } from "./user.mjs";

/** @typedef {import("./fleet.mjs").Instance} Instance */

const POLL_MS = 100;
const TEAMS = 3;
const SETTLE_MS = 10_000;
const PADDING = "x".repeat(2000);

/** Each load has rooms of its own, and each event a number of its own. */
let lastNumber = 0;

export class Load {
  /** @type {User[]} */
  users = [];
  /** @type {string[]} the jobs' failures */
  failures = [];
  /** @type {Map<string, (room: string, event: object) => unknown>} */
  #jobs = new Map();
  /** @type {(() => unknown)[]} */
  #cleanups = [];
  #ticks = 0;
  #timer;
  #fleet;
  #faulty;

  /** @param {import("./fleet.mjs").Fleet} fleet @param {Instance} faulty */
  constructor(fleet, faulty) {
    this.#fleet = fleet;
    this.#faulty = faulty;
  }

  /** The users who are connected to another machine than the faulty one. */
  get bystanders() {
    return this.users.filter(({ home }) => home !== this.#faulty);
  }

  /** Whether the user's node or worker runs on the faulty machine. @param {User} user */
  dependsOnFaulty({ home, worker }) {
    return home === this.#faulty || worker === this.#faulty.machine.name;
  }

  /** Connects `count` users to each instance, in teams that span those. @param {Instance[]} instances @param {number} count */
  async connect(instances, count) {
    const group = ++lastNumber;
    const create = (home, n) => new User(home, [`user:${++lastNumber}`, `team:${group}:${n % TEAMS}`], n % 5 === 4 ? "polling" : "websocket");
    const users = instances.flatMap((home) => Array.from({ length: count }, (_, n) => create(home, n)));
    this.#cleanups.push(() => users.forEach((user) => user.close()));
    await Promise.all(users.map((user) => user.welcomed()));
    this.users.push(...users);
  }

  /** @param {number} tickMs the time between two events of each job */
  async start(tickMs) {
    const healthy = this.#fleet.instances.find((instance) => instance !== this.#faulty);
    await Promise.all([this.#startEmitter("emitter", healthy), this.#startEmitter("emitter at the faulty node", this.#faulty)]);
    const redis = await createClient({ url: this.#fleet.redis }).connect();
    this.#cleanups.push(() => redis.destroy());
    this.#jobs.set("Redis", (room, event) => new Emitter(redis).to(room).emit("event", event));
    let queue = Promise.resolve();
    this.#jobs.set("HTTP", (room, event) => {
      const publish = async () => (await this.#fleet.call(healthy, "/api/publish", { room, event: "event", args: [event] })).text();
      queue = queue.then(publish).catch((error) => this.failures.push(error.message));
    });
    this.#timer = setInterval(() => this.#tick(), tickMs);
  }

  /** Waits for the events on their way, and ends the users and the jobs. */
  async stop() {
    clearInterval(this.#timer);
    const deadline = performance.now() + SETTLE_MS;
    while (performance.now() < deadline && !this.bystanders.every((user) => user.isSettled)) await pause(POLL_MS);
    for (const cleanup of this.#cleanups) await cleanup();
  }

  /** @param {string} kind @param {Instance} instance */
  async #startEmitter(kind, instance) {
    const job = await this.#fleet.startJob(instance);
    job.child.stdin.on("error", () => this.failures.push(`the job with the ${kind} has ended: ${job.output}`));
    this.#cleanups.push(() => job.stop());
    this.#jobs.set(kind, (room, event) => job.child.stdin.write(`${JSON.stringify([room, event])}\n`));
  }

  #tick() {
    const user = this.users[this.#ticks++ % this.users.length];
    // An event that is lost with the faulty machine would rightly touch its recipients.
    const room = this.dependsOnFaulty(user) ? user.room : user.team;
    user.say(room, this.#issue("broadcast", user.room, room), this.#issue("ack", user.room));
    for (const [kind, send] of this.#jobs) send(user.room, { ...this.#issue(kind, user.room, user.room), padding: PADDING });
  }

  /** Creates an event that the members of `room` must receive. @param {string} kind @param {string} key @param {string} [room] */
  #issue(kind, key, room) {
    const event = { kind, stream: `${kind} ${key}`, n: ++lastNumber, at: Date.now() };
    for (const user of this.users) if (room === user.room || room === user.team) user.expect(event);
    return event;
  }
}
