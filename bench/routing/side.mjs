// One side of the benchmark of routing: a cluster with a member of one room on each instance, and its counters.

import { readdirSync, readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { sum } from "../../tests/support/report.mjs";
import { script, Service, WAIT_MS } from "../../tests/support/service/service.mjs";
import { cpuMs, descendants } from "../../tests/support/usage.mjs";
import { pause, until } from "../../tests/support/wait.mjs";
import { median } from "../statistics.mjs";

/** @param {string} path */
const here = (path) => fileURLToPath(new URL(path, import.meta.url));

export const APPLICATIONS = {
  node: script("node", here("../../tests/instances/server")),
  asyncio: script("python", here("../../tests/instances/server")),
  flask: script("python", here("flask_server")),
};
export const SYSTEMS = {
  QUIC: { mode: "mesh" },
  TCP: { mode: "mesh", env: { STARLING_WORKERS__LINKS: "tcp" } },
  "stock with Redis": { mode: "stock" },
};
/** The room with a member on every instance, and the one whose only member is on the last. */
export const [ALL, ONE] = ["all", "one"];

/** @param {number} pid @param {string} file */
const proc = (pid, file) => readFileSync(`/proc/${pid}/${file}`, "utf8");

export class Side {
  #service;
  /** @type {import("socket.io-client").Socket[]} */
  #senders = [];
  /** @type {number[]} in milliseconds */
  #delays = [];

  /** @param {keyof SYSTEMS} system @param {keyof APPLICATIONS} application @param {number} size
   * @param {string} [starling] another build, as a result of `installed` */
  constructor(system, application, size, starling) {
    this.system = system;
    this.size = size;
    this.name = starling ? `${system}, other build` : system;
    this.#service = new Service({ ...SYSTEMS[system], command: APPLICATIONS[application], starling });
  }

  /** @param {number} [senders] how many instances take turns at sending */
  async start(senders = 1) {
    if (this.#service.release.mode === "stock") await this.#service.startRedis();
    while (this.#service.instances.length < this.size) await this.#service.addMany(Math.min(3, this.size - this.#service.instances.length));
    await this.#service.healthy();
    const { instances } = this.#service;
    if (this.system === "QUIC") await instances[0].status(({ workers }) => workers.workers.every(({ transports }) => !transports.tcp));
    for (const instance of instances) {
      const member = await instance.connect({ auth: { rooms: instance === instances.at(-1) ? [ALL, ONE] : [ALL] } });
      member.on("event", (_kind, sentAt) => this.#delays.push(performance.now() - sentAt));
    }
    for (const instance of instances.slice(0, senders)) this.#senders.push(await instance.connect({ auth: { rooms: [] } }));
  }

  /** Sends events, and returns the median time of their deliveries. Fails if one is lost.
   * @param {{ room: string, events: number, gapMs: number, bytes: number }} load */
  async send({ room, events, gapMs, bytes }) {
    this.#delays = [];
    for (let sent = 0; sent < events; sent++) {
      const sender = this.#senders[sent % this.#senders.length];
      await Promise.all([sender.emitWithAck("padded", room, "bench", performance.now(), bytes), gapMs && pause(gapMs)]);
    }
    const owed = events * (room === ALL ? this.size : 1);
    await until(() => this.#delays.length === owed, WAIT_MS, () => `${owed} deliveries on ${this.system}, but got ${this.#delays.length}`);
    return median(this.#delays);
  }

  /** The number of threads in the sending process. */
  get threads() {
    return readdirSync(`/proc/${this.#senderPid}/task`).length;
  }

  /**
   * Runs `work`, and returns its result with the increase of each counter. @template T
   * @param {() => Promise<T>} work
   */
  async measure(work) {
    const before = this.#counters();
    const [result, after] = [await work(), this.#counters()];
    return { result, ...Object.fromEntries(Object.keys(before).map((name) => [name, after[name] - before[name]])) };
  }

  close() {
    return this.#service.close();
  }

  get #senderPid() {
    const { pid } = this.#service.instances[0].program.child;
    const program = this.#service.release.command[0];
    return [pid, ...descendants(pid)].find((each) => proc(each, "cmdline").startsWith(`${program}\0`));
  }

  #counters() {
    const { instances, redis } = this.#service;
    const roots = [...instances, ...(redis ? [redis] : [])].map(({ program }) => program.child.pid);
    const sentPackets = (/** @type {number} */ pid) => Number(/eth0:(.*)/.exec(proc(pid, "net/dev"))[1].trim().split(/ +/)[9]);
    return {
      seconds: performance.now() / 1000,
      writes: Number(/syscw: (\d+)/.exec(proc(this.#senderPid, "io"))[1]),
      senderMs: cpuMs(this.#senderPid),
      totalMs: sum(roots.flatMap((pid) => [pid, ...descendants(pid)]).map(cpuMs)),
      packets: sum(roots.slice(0, this.size).map(sentPackets)) / this.size,
    };
  }
}
