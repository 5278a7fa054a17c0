// Instances behind nginx with sticky sessions, which a rolling deploy replaces one by one with new machines.

import { appendFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { waitFor } from "../../support/report.mjs";
import { Machine, setRecords } from "../../support/machines.mjs";
import { saved } from "../../support/scratch.mjs";

/**
 * @typedef {{ command: string[], env?: Record<string, string> }} Release
 * @typedef {{ machine: Machine, program: ReturnType<Machine["start"]> }} Running
 */

/** Lists all instances, also those that are stock servers or not ready. */
export const NAME = "chat.test";
const FOLDER = fileURLToPath(new URL(".", import.meta.url));
const PORT = 8080;
const WAIT_MS = 60_000;

/** No request is tried twice, so each failure shows. @param {string[]} addresses */
const nginx = (addresses) => `daemon off; user root; pid nginx.pid; error_log stderr notice;
events { worker_connections 4096; }
http {
  access_log off;
  keepalive_timeout 0;
  map $http_upgrade $connection_upgrade { default upgrade; "" close; }
  map $arg_user $visitor { default $arg_user; "" $request_id; }
  upstream instances {
    hash $visitor consistent;
    ${addresses.map((address) => `server ${address}:${PORT} max_fails=0;`).join(" ")}
  }
  server {
    listen 80;
    location / {
      proxy_pass http://instances;
      proxy_next_upstream off;
      proxy_http_version 1.1;
      proxy_set_header Host $host;
      proxy_set_header Upgrade $http_upgrade;
      proxy_set_header Connection $connection_upgrade;
    }
  }
}`;

export class Deployment {
  /** @type {Running[]} oldest first */
  instances = [];
  /** @type {Running | undefined} */
  #balancer;
  /** @type {Set<Machine>} */
  #machines = new Set();
  #logs;

  /** @param {string} logs a folder */
  constructor(logs) {
    this.#logs = logs;
  }

  get url() {
    return `http://${this.#balancer.machine.address}`;
  }

  /** Starts a program on a new machine. @param {string} name @param {Release} release @returns {Promise<Running>} */
  async launch(name, release) {
    return this.#start(await this.#machine(name), release);
  }

  /** Starts an instance, which gets visitors as soon as it serves a page. @param {Release} release */
  async add(release) {
    const machine = await this.#machine("web");
    await setRecords(NAME, [...this.#addresses, machine.address]);
    await this.#admit(this.#start(machine, release));
  }

  /** Stops the oldest instance, and deletes its machine. @param {() => Promise<unknown>} drain waits for open pages */
  async removeOldest(drain) {
    const machine = await this.#stopOldest(drain);
    this.#machines.delete(machine);
    await machine.remove();
    await setRecords(NAME, this.#addresses);
  }

  /** Stops the oldest instance, and starts it again. @param {Release} release @param {() => Promise<unknown>} drain */
  async restartOldest(release, drain) {
    await this.#admit(this.#start(await this.#stopOldest(drain), release));
  }

  /** Runs a command in the application's folder on each instance. @param {string[]} command */
  runOnAll(command) {
    return Promise.all(this.instances.map(({ machine }) => machine.run(command, { cwd: FOLDER })));
  }

  async close() {
    await Promise.all([...this.#machines].map((machine) => machine.remove()));
  }

  get #addresses() {
    return this.instances.map(({ machine }) => machine.address);
  }

  /** @param {string} name */
  async #machine(name) {
    const machine = await Machine.create(name);
    this.#machines.add(machine);
    return machine;
  }

  /** @param {Machine} machine @param {Release} release @returns {Running} */
  #start(machine, { command, env }) {
    const program = machine.start(command, { cwd: FOLDER, env, stdio: "pipe" });
    const log = (text) => appendFileSync(join(this.#logs, `${machine.address}-${machine.name}.log`), text);
    log(`${new Date().toISOString()} ${command.join(" ")}\n`);
    for (const stream of [program.child.stdout, program.child.stderr]) stream.on("data", log);
    return { machine, program };
  }

  /** @param {Running} instance */
  async #admit(instance) {
    const { machine, program } = instance;
    const serves = async () => !program.running || (await fetch(`http://${machine.address}:${PORT}`)).ok;
    await waitFor(`a page of ${machine.address}`, serves, WAIT_MS);
    if (!program.running) throw new Error(`${machine.address} has exited:\n${program.output}`);
    this.instances.push(instance);
    await this.#balance();
  }

  /** @param {() => Promise<unknown>} drain */
  async #stopOldest(drain) {
    const { machine, program } = this.instances.shift();
    await this.#balance();
    await drain();
    void program.stop();
    await waitFor(`${machine.address} to exit`, () => !program.running, WAIT_MS);
    return machine;
  }

  /** Resolves when nginx sends new requests only to the present instances. */
  async #balance() {
    const file = saved(nginx(this.#addresses), "nginx.conf");
    if (!this.#balancer) {
      const machine = await this.#machine("nginx");
      this.#balancer = this.#start(machine, { command: ["nginx", "-p", machine.folder, "-c", file, "-e", "stderr"] });
      return this.#balancer.program.printed(/start worker process \d/);
    }
    const { program } = this.#balancer;
    const before = program.output.length;
    program.child.kill("SIGHUP");
    await waitFor("nginx to reload", () => program.output.includes("gracefully shutting down", before), WAIT_MS);
  }
}
