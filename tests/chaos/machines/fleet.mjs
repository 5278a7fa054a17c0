// Machines that each run a node and one process of the application, and a further one for Redis and the jobs.

import { createHmac, randomBytes } from "node:crypto";
import { appendFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { waitFor } from "../../support/report.mjs";
import { Machine, setRecords } from "../../support/machines.mjs";
import { saved } from "../../support/scratch.mjs";

/**
 * @typedef {{ starling: string, setup: string, language: string, recover: boolean, logs: string }} Settings
 * @typedef {{ machine: Machine, url: string, admin: string, pid: number, readyMs: number }} Instance
 */

export const SETUPS = ["start", "run", "separate"];
const FOLDER = fileURLToPath(new URL(".", import.meta.url));
const PYTHON_PACKAGE = fileURLToPath(new URL("../../../worker/python/src", import.meta.url));
const NAME = "chat.test";
const PORTS = { client: 8080, admin: 3001, mesh: 3002 };
const WAIT_MS = 60_000;
const STARTED = /application (\d+) started at (\d+)/;

export class Fleet {
  /** @type {Instance[]} */
  instances = [];
  /** @type {Set<Machine>} */
  #machines = new Set();
  #created = 0;
  #secret = randomBytes(32).toString("hex");
  #settings;
  #backend;

  /** @param {Settings} settings @param {Machine} backend */
  constructor(settings, backend) {
    this.#settings = settings;
    this.#backend = backend;
    this.redis = `redis://${backend.address}:6379`;
  }

  async startRedis() {
    const flags = ["--bind", this.#backend.address, "--save", "", "--protected-mode", "no"];
    await this.#start(this.#backend, ["redis-server", ...flags]).printed(/Ready to accept/);
  }

  /** Starts a machine, and waits until it admits clients. @returns {Promise<Instance>} */
  async add() {
    const machine = await Machine.create(`web-${this.#created++}`);
    this.#machines.add(machine);
    await this.#publish();
    const application = this.#launch(machine);
    await waitFor(`${machine.name} to start`, () => !application.running || STARTED.test(application.output), WAIT_MS);
    if (!application.running) throw new Error(`${machine.name} has exited: ${application.output}`);
    const [, pid, startedAt] = STARTED.exec(application.output).map(Number);
    const [url, admin] = [PORTS.client, PORTS.admin].map((port) => `http://${machine.address}:${port}`);
    const admits = async () => (await fetch(`${admin}/readyz`)).ok && (await fetch(`${url}/socket.io/?EIO=4&transport=polling`)).ok;
    await waitFor(`${machine.name} to admit clients`, admits, WAIT_MS);
    const instance = { machine, url, admin, pid, readyMs: Date.now() - startedAt };
    this.instances.push(instance);
    return instance;
  }

  /** Cuts a machine's power. Its name leaves the DNS records with the next `add`. @param {Instance} instance */
  async powerOff(instance) {
    this.instances = this.instances.filter((other) => other !== instance);
    this.#machines.delete(instance.machine);
    await instance.machine.remove();
  }

  /** Starts a job whose emitter begins at this instance. @param {Instance} instance */
  async startJob({ machine, admin }) {
    const byName = { STARLING_CLUSTER: machine.address, STARLING_SECRET: this.#secret };
    const env = this.#settings.setup === "start" ? byName : { STARLING_URL: admin, STARLING_KEY: this.#key("worker") };
    const job = this.#start(this.#backend, this.#script("job"), { ...env, PYTHONPATH: PYTHON_PACKAGE });
    await job.printed(/^started/m);
    return job;
  }

  /** Calls the admin port. @param {Instance} instance @param {string} path @param {object} [body] */
  async call({ admin }, path, body) {
    const headers = { authorization: `Bearer ${this.#key("admin")}`, "content-type": "application/json" };
    const response = await fetch(admin + path, { method: body ? "POST" : "GET", headers, body: JSON.stringify(body) });
    if (!response.ok) throw new Error(`${path} replied ${response.status}: ${await response.text()}`);
    return response;
  }

  /** The instance that leads the Redis bridge. @returns {Promise<Instance>} */
  bridgeLeader() {
    const leads = async (instance) => /^starling_bridge_leads 1/m.test(await (await this.call(instance, "/metrics")).text());
    const leader = async () => this.instances[(await Promise.all(this.instances.map(leads))).indexOf(true)];
    return waitFor("a leader of the bridge", leader, WAIT_MS);
  }

  /** Waits until every node passes its checks, has a link to every worker, and could lose another. */
  async healthy() {
    const size = this.instances.length;
    for (const instance of this.instances) {
      const get = async (path) => (await this.call(instance, path)).json();
      const isHealthy = async () => {
        const failed = (await get("/readyz")).checks.find(({ ok }) => !ok);
        if (failed) throw new Error(failed.why ?? failed.name);
        const linked = (await get("/api/workers")).nodes.filter(({ workers }) => workers.length === size);
        if (linked.length < size) throw new Error("a node lacks a worker, or lists one that has ended");
        return (await get("/api/cluster")).safe_to_lose_one;
      };
      await waitFor(`${instance.machine.name} to be healthy`, isHealthy, WAIT_MS);
    }
  }

  async close() {
    await Promise.all([this.#backend, ...this.#machines].map((machine) => machine.remove()));
  }

  /** Returns the program that prints the application's output. @param {Machine} machine */
  #launch(machine) {
    const { starling, setup, recover } = this.#settings;
    const config = ["--config", saved(this.#configuration(machine))];
    const env = { SETUP: setup, PORT: String(PORTS.client) };
    const own = setup === "start" ? { STARLING_CLUSTER: NAME, STARLING_SECRET: this.#secret } : { PYTHONPATH: PYTHON_PACKAGE };
    if (setup !== "separate") {
      const flags = recover ? [...config, "--recover"] : config;
      return this.#start(machine, [starling, setup, ...flags, "--", ...this.#script("server")], { ...env, ...own });
    }
    this.#start(machine, [starling, "serve", ...config]);
    const link = { STARLING_URL: `http://${machine.address}:${PORTS.admin}`, STARLING_KEY: this.#key("worker") };
    return this.#start(machine, this.#script("server"), { ...env, ...own, ...link, STARLING_RECOVER: recover ? "1" : "0" });
  }

  /** @param {Machine} machine */
  #configuration({ name, address, folder }) {
    const common = `
      server.admin_listen = "0.0.0.0:${PORTS.admin}"
      server.shards = 1
      bridge.redis = { url = "${this.redis}", mode = "in" }`;
    if (this.#settings.setup === "start") return `${common}\nstore.kind = "memory"`;
    const keys = ["worker", "admin"].map((role) => `{ role = "${role}", key_file = "${saved(this.#key(role))}" }`);
    return `${common}
      server.listen = "${address}:${PORTS.client}"
      cluster.node = "${name}"
      cluster.mesh_listen = "${address}:${PORTS.mesh}"
      cluster.key_file = "${saved(this.#secret)}"
      cluster.seeds = ["${NAME}:${PORTS.mesh}"]
      store.dir = "${join(folder, "data")}"
      workers.enabled = true
      limits = { per_ip = 0, per_ip_rate = 0 }
      admin.keys = [${keys.join(", ")}]`;
  }

  /** The key that `starling start` derives from the secret. @param {string} role */
  #key(role) {
    return createHmac("sha256", this.#secret).update(`starling ${role} key`).digest("base64url");
  }

  /** @param {string} name */
  #script(name) {
    return this.#settings.language === "js" ? [process.execPath, `${name}.mjs`] : [process.env.PYTHON ?? "python3", `${name}.py`];
  }

  /** @param {Machine} machine @param {string[]} command @param {Record<string, string>} [env] */
  #start(machine, command, env) {
    const program = machine.start(command, { cwd: FOLDER, env, stdio: "pipe" });
    const log = (text) => appendFileSync(join(this.#settings.logs, `${machine.name}.log`), text);
    for (const stream of [program.child.stdout, program.child.stderr]) stream.on("data", log);
    return program;
  }

  #publish() {
    return setRecords(NAME, [...this.#machines].map(({ address }) => address));
  }
}
