// A fleet of `starling serve` nodes and three separate workers, which the trial starts itself.

import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { openSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Node, freePorts } from "../../support/cluster.mjs";
import { LinkRelay } from "../../support/link_relay.mjs";
import { pause } from "../../support/wait.mjs";
import { Fleet } from "./fleet.mjs";

/** @typedef {import("./setup.mjs").Version} Version @typedef {import("./fleet.mjs").Member} Member */

/** How long a link loses the worker's frames before both ends see it break. */
const MUTE_MS = 300;
const SETTINGS = `
workers.enabled = true
socketio = { ping_interval = "3s", ping_timeout = "10s" }
limits = { per_ip = 0, per_ip_rate = 0 }
drain.window = "1s"
`;

export class SeparateFleet extends Fleet {
  /** For each node, if the plan breaks links. @type {Map<Node, LinkRelay>} */
  #relays = new Map();
  /** @type {import("node:child_process").ChildProcess[]} */
  #children = [];
  #turn = 0;

  /** Starts the workers and the nodes at once, so that the workers have to wait. @param {Version} version */
  async start(version) {
    process.once("exit", () => this.#children.forEach((child) => child.kill("SIGKILL")));
    writeFileSync(this.path("cluster.key"), randomBytes(32).toString("hex"), { mode: 0o600 });
    const { nodes: count, breaksLinks } = this.options;
    const ports = await freePorts(count + 1);
    const nodes = await this.createNodes(SETTINGS, (name, index, flags) => {
      const own = ports[index];
      flags.push("--node", name, "--data-dir", this.path(name), "--cluster-key-file", this.path("cluster.key"));
      flags.push("--mesh-listen", `127.0.0.1:${own.mesh}`, "--listen", `127.0.0.1:${own.client}`, "--admin-listen", `127.0.0.1:${own.admin}`);
      for (const other of ports.slice(0, count)) if (other !== own) flags.push("--seed", `127.0.0.1:${other.mesh}`);
      return new Node(name, flags, own, {});
    });
    for (const node of breaksLinks ? nodes : []) {
      this.#relays.set(node, await LinkRelay.start(() => node.admin));
      node.environment.STARLING_SERVER__ADMIN_URL = this.#relays.get(node).url;
    }
    const workers = nodes.slice(0, 3).map(async (node) => this.#link(await this.#load(version), node));
    await Promise.all([...workers, ...nodes.slice(0, count).map((node) => this.startNode(node, version))]);
  }

  /** @param {Version} version */
  async #load(version = this.options.current) {
    const tag = `process-${this.#children.length}`;
    const [[program, ...words], log] = [this.processes.commandLine(tag), openSync(this.path(`${tag}.log`), "w")];
    const env = { ...process.env, PYTHONPATH: join(version.packages, "python/src"), PYTHONDONTWRITEBYTECODE: "1" };
    const child = spawn(program, words, { stdio: ["ignore", log, log], env });
    this.#children.push(child);
    const exited = new Promise((resolve) => child.once("exit", (code, signal) => resolve({ code, signal })));
    return this.watch(Object.assign(await this.processes.configure(tag, version), { exited }), tag);
  }

  /** @param {Member} worker @param {Node} node */
  #link(worker, node = this.nodes[this.#turn++ % this.nodes.length]) {
    return this.link(worker, { url: this.#relays.get(node)?.url ?? node.admin });
  }

  /** @param {Partial<Version>} [changes] to the current version */
  async startWorker(changes = {}) {
    return this.#link(await this.#load({ ...this.options.current, ...changes }));
  }

  /** @param {Member} worker @param {Version} [version] of its successor */
  async prepareDeploy(worker, version = undefined) {
    await this.startWorker(version);
    return () => this.stop(worker);
  }

  replaceCrashed() {
    return this.startWorker();
  }

  /** @param {() => Promise<void>} meanwhile */
  async restartWorkers(meanwhile) {
    const { workers } = this;
    const loaded = await Promise.all(workers.map(() => this.#load()));
    await Promise.all(workers.map((worker) => this.stop(worker)));
    await meanwhile();
    await Promise.all(loaded.map((worker) => this.#link(worker)));
  }

  /**
   * Breaks a worker's links to these nodes for `ms`. The fault lasts until the worker has linked again.
   * @param {Member} worker @param {Node[]} nodes @param {number} ms
   */
  unlink(worker, nodes, ms) {
    const relays = nodes.map((node) => this.#relays.get(node));
    return this.fault(nodes.length === this.nodes.length ? "isolate" : "unlink", worker, async () => {
      relays.forEach((relay) => relay.mute(worker.name));
      await pause(MUTE_MS);
      relays.forEach((relay) => relay.cut(worker.name));
      await pause(ms);
      relays.forEach((relay) => relay.restore(worker.name));
      await this.linked(worker);
    });
  }
}
