// The two ways to run a node and one process of the application on a machine, each with the Redis bridge.

import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { Job } from "../../support/load/job.mjs";
import { waitFor } from "../../support/report.mjs";
import { saved } from "../../support/scratch.mjs";
import { programOf } from "../../support/service/release.mjs";
import { PYTHONPATH, script, Service, WAIT_MS } from "../../support/service/service.mjs";
import { ADMIN_PORT, adminUrl } from "./admin.mjs";

/** @typedef {import("../../support/service/instance.mjs").Instance} Instance @typedef {import("../../support/machines.mjs").Machine} Machine */

/** A separate worker has no `starling` before its command. */
const MODES = { start: "mesh", separate: "stock" };
export const SETUPS = Object.keys(MODES);
const FOLDER = fileURLToPath(new URL(".", import.meta.url));
const MESH_PORT = 3002;

/** The process of an instance's application. @param {Instance} instance @returns {{ pid: number, startedAt: number }} */
export function applicationOf({ program }) {
  const [, pid, startedAt] = /application (\d+) started at (\d+)/.exec(program.output).map(Number);
  return { pid, startedAt };
}

export class Setup {
  /** Counts the machines, to number their names. In the setup "separate", that number becomes the node's number. */
  #machines = 0;
  #language;
  #recover;

  /** @param {keyof MODES} name @param {{ language: string, recover: boolean, logs: string }} settings */
  constructor(name, { language, recover, logs }) {
    this.name = name;
    this.#language = language;
    this.#recover = recover;
    const env = { SETUP: name, REDIS_URL: undefined, ...(name === "separate" && { PYTHONPATH }) };
    this.service = new Service({ mode: MODES[name], command: script(language, "server"), cwd: FOLDER, env }, { logs });
  }

  /** Starts a machine, and waits until it admits clients. */
  async add() {
    const { service } = this;
    const machine = await service.machine(`web-${this.#machines++}`);
    await service.list(...service.instances.map((instance) => instance.machine), machine);
    const instance = this.#start(machine);
    await instance.program.printed(/started at/, WAIT_MS);
    await waitFor(`the node of ${machine.name} to be ready`, async () => (await fetch(`${adminUrl(machine)}/readyz`)).ok, WAIT_MS);
    return instance.ready();
  }

  /** Starts a job whose emitter begins at this instance. @param {Instance} instance */
  startJob({ machine }) {
    const env = this.name === "start" ? { STARLING_CLUSTER: machine.address } : this.#link(machine);
    return Job.start(this.service, this.#language, { env });
  }

  /** @param {Machine} machine */
  #start(machine) {
    const { service } = this;
    const config = ["--config", saved(this.#configuration(machine))];
    if (this.name === "start") return service.start(machine, { flags: this.#recover ? [...config, "--recover"] : config });
    service.launch(machine, [programOf(service.release), "serve", ...config]);
    return service.start(machine, { env: { ...this.#link(machine), STARLING_RECOVER: this.#recover ? "1" : "0" } });
  }

  /** @param {Machine} machine */
  #link(machine) {
    return { STARLING_URL: adminUrl(machine), STARLING_KEY: this.service.key("worker") };
  }

  /** @param {Machine} machine */
  #configuration({ name, address, folder }) {
    const { cluster, redis, release } = this.service;
    const common = `
      server.admin_listen = "0.0.0.0:${ADMIN_PORT}"
      server.shards = 1
      bridge.redis = { url = "${redis.url}", mode = "in" }`;
    if (this.name === "start") return `${common}\nstore.kind = "memory"`;
    const keys = ["worker", "admin"].map((role) => `{ role = "${role}", key_file = "${saved(this.service.key(role))}" }`);
    return `${common}
      server.listen = "${address}:${release.port}"
      cluster.node = "${name}"
      cluster.mesh_listen = "${address}:${MESH_PORT}"
      cluster.key_file = "${saved(cluster.STARLING_SECRET)}"
      cluster.seeds = ["${cluster.STARLING_CLUSTER}:${MESH_PORT}"]
      store.dir = "${join(folder, "data")}"
      workers.enabled = true
      limits = { per_ip = 0, per_ip_rate = 0 }
      admin.keys = [${keys.join(", ")}]`;
  }
}
