// The users and the jobs during one fault.

import { Agent } from "node:http";
import { Emitter } from "@socket.io/redis-emitter";
import { DEFAULT_TRANSPORTS, Load } from "../../support/load/load.mjs";
import { call } from "./admin.mjs";

/** @typedef {import("../../support/service/instance.mjs").Instance} Instance @typedef {import("../../support/load/user.mjs").User} User */

const TEAMS = 3;
const PADDING = "x".repeat(2000);

/** Each group of users has teams of its own. */
let lastGroup = 0;

/** Sends polling requests to these hosts in turn. A WebSocket goes to the host of its URL. */
class RoundRobin extends Agent {
  #hosts;
  #turn = 0;

  /** @param {string[]} hosts */
  constructor(hosts) {
    super();
    this.#hosts = hosts;
  }

  /** @param {import("node:http").ClientRequest} request @param {import("node:http").RequestOptions} options */
  addRequest(request, options) {
    super.addRequest(request, request.hasHeader("upgrade") ? options : { ...options, host: this.#hosts[this.#turn++ % this.#hosts.length] });
  }
}

export class Scene {
  load = new Load();
  /** @type {import("../../support/load/job.mjs").Job[]} */
  #jobs = [];

  /** @param {import("./setups.mjs").Setup} setup @param {Instance} faulty */
  constructor(setup, faulty) {
    this.setup = setup;
    this.faulty = faulty;
  }

  /** The users who are connected to another machine than the faulty one. */
  get bystanders() {
    return this.load.users.filter(({ url }) => url !== this.faulty.url);
  }

  /** Whether the user's node or worker runs on the faulty machine. @param {User} user */
  dependsOnFaulty({ url, worker }) {
    return url === this.faulty.url || worker === this.faulty.machine.name;
  }

  /** Connects `count` users to each instance, in teams that span those. @param {Instance[]} instances @param {number} count */
  connect(instances, count) {
    const [group, homes] = [++lastGroup, new Map(instances.map(({ url, machine }) => [url, machine.name]))];
    // These clients avoid the faulty machine, because a session that began there could stay relayed to it.
    const agent = new RoundRobin(this.setup.service.instances.filter((instance) => instance !== this.faulty).map(({ machine }) => machine.address));
    return this.load.connect([...homes.keys()], count, (index, url) => ({
      rooms: [`team:${group}:${index % TEAMS}`, `home:${homes.get(url)}`],
      ...(index % 5 === 4 ? { transports: ["polling"] } : { transports: DEFAULT_TRANSPORTS, agent }),
    }));
  }

  /** @param {number} tickMs the time between two events of each job */
  async start(tickMs) {
    const senders = await this.#startSenders();
    this.load.inTurn(tickMs, (user) => {
      const [team] = user.rooms;
      // An event that is lost with the faulty machine would rightly touch its recipients.
      user.request(this.dependsOnFaulty(user) ? user.name : team);
      for (const [kind, sender] of Object.entries(senders)) void this.load.emit(kind, sender, user.name, PADDING);
    });
  }

  async close() {
    this.load.close();
    await Promise.all(this.#jobs.map((job) => job.kill()));
  }

  /** @returns {Promise<Record<string, import("../../support/load/load.mjs").Sender>>} by the kind of their events */
  async #startSenders() {
    const { service } = this.setup;
    const healthy = service.instances.find((instance) => instance !== this.faulty);
    this.#jobs = await Promise.all([healthy, this.faulty].map((instance) => this.setup.startJob(instance)));
    const redis = new Emitter(await service.redisClient());
    let previous;
    const publishInOrder = (room, args) =>
      (previous = Promise.allSettled([previous]).then(() => call(service, healthy, "/api/publish", { room, event: "event", args })));
    return {
      emitter: this.#jobs[0],
      "emitter at the faulty node": this.#jobs[1],
      Redis: { name: "the trial", send: (room, args) => redis.to(room).emit("event", ...args) },
      HTTP: { name: "the trial", send: publishInOrder },
    };
  }
}
