// A hosting platform: identical instances of `starling start` on test machines, a DNS name that lists them, and nginx,
// which sends each request to any instance in service.

import { randomBytes } from "node:crypto";
import { appendFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { waitFor } from "../support/report.mjs";
import { HOST, Machine, setRecords } from "../support/machines.mjs";
import { saved } from "../support/scratch.mjs";
import { pause } from "../support/wait.mjs";

/** @typedef {{ machine: Machine, program: ReturnType<Machine["start"]>, inService: boolean }} Instance */

const FOLDER = fileURLToPath(new URL(".", import.meta.url));
const [ALL, IN_SERVICE] = ["chat.test", "ready.test"];
const PORT = 8080;
const WAIT_MS = 60_000;
/** nginx keeps a DNS reply until the end of the next second. */
const DEREGISTRATION_MS = 2_200;
const NGINX = `daemon off; master_process off; pid nginx.pid;
events { worker_connections 4096; }
http {
  access_log off;
  resolver ${HOST} valid=1s ipv6=off;
  map $http_upgrade $connection_upgrade { default upgrade; "" close; }
  server {
    listen 80;
    location / {
      set $instances ${IN_SERVICE};
      proxy_pass http://$instances:${PORT};
      proxy_next_upstream off;
      proxy_http_version 1.1;
      proxy_set_header Host $host;
      proxy_set_header Upgrade $http_upgrade;
      proxy_set_header Connection $connection_upgrade;
    }
  }
}`;

export const newSecret = () => randomBytes(32).toString("hex");

export class Platform {
  /** The variables of the instances that start from now on. */
  env = { STARLING_CLUSTER: ALL, STARLING_SECRET: newSecret(), STARLING_SERVER__HEALTH_PATH: "/healthz", VERSION: "1" };
  /** @type {Instance[]} oldest first */
  instances = [];
  /** @type {number[]} for each instance, the milliseconds from its application's start until it was ready */
  joins = [];
  /** @type {number[]} for each instance, the milliseconds from SIGTERM to its exit */
  stops = [];
  /** @type {Machine | undefined} */
  #balancer;
  #starling;
  #command;
  #logs;

  /** @param {string} starling @param {string[]} command the application's @param {string} logs a folder */
  constructor(starling, command, logs) {
    [this.#starling, this.#command, this.#logs] = [starling, command, logs];
  }

  /** Starts nginx, and returns its URL. */
  async openBalancer() {
    const machine = (this.#balancer = await Machine.create("nginx"));
    this.#startLogged(machine, ["nginx", "-p", machine.folder, "-c", saved(NGINX), "-e", "stderr"]);
    const url = `http://${machine.address}`;
    await waitFor("nginx", async () => (await fetch(url)).ok, WAIT_MS);
    return url;
  }

  /** Starts instances at once. Each gets visitors as soon as it is ready, unless it is `standby`. @param {number} count */
  async add(count, { standby = false } = {}) {
    const earlier = this.instances.length;
    const machines = await Promise.all(Array.from({ length: count }, () => Machine.create(randomBytes(6).toString("hex"))));
    await setRecords(ALL, [...this.instances.map(({ machine }) => machine), ...machines].map(({ address }) => address));
    const command = [this.#starling, "start", "--recover", "--", ...this.#command];
    const added = machines.map((machine) => ({ machine, program: this.#startLogged(machine, command), inService: false }));
    this.instances.push(...added);
    const admit = async (instance) => {
      await this.#ready(instance);
      instance.inService = !standby;
      const [{ alive, output }] = await Promise.all([this.#status(instance), this.#publish()]);
      if (earlier > 0 && alive < 2) throw new Error(`${instance.machine.address} is ready but has not joined: ${output}`);
    };
    await Promise.all(added.map(admit));
    return added;
  }

  /** Sends new requests only to these instances. @param {Instance[]} instances */
  async switchTo(instances) {
    for (const instance of this.instances) instance.inService = instances.includes(instance);
    await this.#publish();
    await pause(DEREGISTRATION_MS);
  }

  /** Takes instances out of service, and stops them at once. @param {Instance[]} leaving */
  async remove(leaving) {
    const staying = this.instances.filter((instance) => !leaving.includes(instance));
    await this.switchTo(staying);
    await Promise.all(leaving.map((instance) => this.#stop(instance)));
    this.instances = staying;
    await setRecords(ALL, staying.map(({ machine }) => machine.address));
  }

  /** Replaces the oldest instance so many times. Like a real platform, it waits only for readiness. */
  async roll(replacements = this.instances.length) {
    for (let done = 0; done < replacements; done += 1) {
      await this.add(1);
      await this.remove(this.instances.slice(0, 1));
    }
  }

  /** Waits until `starling status` succeeds on every instance, and counts all of them. */
  async healthy() {
    for (const instance of this.instances) {
      const isHealthy = async () => {
        const { code, alive, output } = await this.#status(instance);
        if (code !== 0 || alive !== this.instances.length) throw new Error(output);
        return true;
      };
      await waitFor(`${instance.machine.address} to report ${this.instances.length} healthy instances`, isHealthy, WAIT_MS);
    }
  }

  async close() {
    await Promise.all([this.#balancer?.remove(), ...this.instances.map(({ machine }) => machine.remove())]);
  }

  /** @param {Machine} machine @param {string[]} command */
  #startLogged(machine, command) {
    const program = machine.start(command, { cwd: FOLDER, env: this.env });
    const log = (text) => appendFileSync(join(this.#logs, `${machine.address}-${machine.name}.log`), text);
    for (const stream of [program.child.stdout, program.child.stderr]) stream.on("data", log);
    return program;
  }

  #publish() {
    return setRecords(IN_SERVICE, this.instances.filter(({ inService }) => inService).map(({ machine }) => machine.address));
  }

  /** @param {Instance} instance */
  async #ready({ machine, program }) {
    const probe = async () => !program.running || (await fetch(`http://${machine.address}:${PORT}/healthz`)).ok;
    await waitFor(`${machine.address} to be ready`, probe, WAIT_MS);
    if (!program.running) throw new Error(`${machine.address} has exited:\n${program.output}`);
    this.joins.push(Date.now() - Number(/application started at (\d+)/.exec(program.output)[1]));
  }

  /** @param {Instance} instance */
  async #stop({ machine, program }) {
    // A client that never polls again must not delay the stop.
    await (await fetch(`http://${machine.address}:${PORT}/socket.io/?EIO=4&transport=polling`)).text();
    const began = performance.now();
    const exited = program.stop();
    await waitFor(`${machine.address} to exit`, () => !program.running, WAIT_MS);
    this.stops.push(performance.now() - began);
    if ((await exited) !== 0) throw new Error(`${machine.address} exited with ${await exited}`);
    await machine.remove();
  }

  /** @param {Instance} instance */
  async #status({ machine }) {
    const { code, stdout, output } = await machine.run([this.#starling, "status", "--json"], { cwd: FOLDER });
    const members = JSON.parse(stdout || "{}").cluster?.members ?? [];
    return { code, output, alive: members.filter(({ state }) => state === "alive").length };
  }
}
