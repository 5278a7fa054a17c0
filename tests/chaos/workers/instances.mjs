// A fleet of `starling start` instances, each with one process of the application. `STARLING_CLUSTER` and `STARLING_SECRET` make them a cluster.
//
// They run on loopback ports and not on test machines, so that the quick part can run a trial without root.

import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { dirname } from "node:path";
import { promisify } from "node:util";
import { Node } from "../../support/cluster.mjs";
import { installed } from "../../support/installed.mjs";
import { reserveBlock } from "../../support/ports.mjs";
import { Fleet } from "./fleet.mjs";
import { WAIT_MS, workerOptions } from "./setup.mjs";

/** @typedef {import("./setup.mjs").Version} Version @typedef {import("./fleet.mjs").Member} Member */

export class InstanceFleet extends Fleet {
  /** @type {Map<Node, Version>} */
  #versions = new Map();
  /** The installed program of each version. @type {Map<Version, string>} */
  #programs = new Map();

  /** Starts all instances at once. @param {Version} version */
  async start(version) {
    const [{ nodes: count, hasDisks, containers }, block] = [this.options, await reserveBlock()];
    // The port after that of the mesh is for the processes of the other instances.
    const ports = Array.from({ length: count + 1 }, (_, index) => ({ client: block[4 * index], admin: block[4 * index + 1], mesh: block[4 * index + 2] }));
    const cluster = { STARLING_CLUSTER: ports.slice(0, count).map(({ mesh }) => `127.0.0.1:${mesh}`).join(), STARLING_SECRET: randomBytes(32).toString("hex") };
    const level = ["recover", "resume"].filter((option) => workerOptions(this.options)[option]).map((option) => `--${option}`);
    const nodes = await this.createNodes(hasDisks ? "" : 'store.kind = "memory"', (name, index, flags) => {
      const { client, admin, mesh } = ports[index];
      const addresses = { PORT: client, STARLING_SERVER__ADMIN_LISTEN: `127.0.0.1:${admin}`, STARLING_CLUSTER__MESH_LISTEN: `127.0.0.1:${mesh}` };
      const environment = { ...cluster, ...addresses, ...(hasDisks && { STARLING_STORE__DIR: this.path(name) }), PYTHONDONTWRITEBYTECODE: "1" };
      return Object.assign(new Node(name, [...flags, ...level, "--", ...this.processes.commandLine(name)], ports[index], environment), { command: "start", readyMs: WAIT_MS, launcher: containers?.[index]?.launcher });
    });
    await Promise.all(nodes.slice(0, count).map((node) => this.startNode(node, version)));
  }

  /** @param {Node} node @param {Version} version */
  async startNode(node, version = this.options.current) {
    if (!this.#programs.has(version)) this.#programs.set(version, installed({ program: version.binary, tree: dirname(version.packages) }));
    this.#versions.set(node, version);
    node.environment.STARLING_ADMIN__OPEN = "true";
    await Promise.all([super.startNode(node, { ...version, binary: this.#programs.get(version) }), this.#linkNext(node)]);
  }

  /** Waits for the next process that an instance starts. @param {Node} node */
  async #next(node) {
    return this.watch(Object.assign(await this.processes.configure(node.name, this.#versions.get(node)), { node }), node.name);
  }

  /** @param {Node} node */
  async #linkNext(node) {
    return this.link(await this.#next(node));
  }

  /** @param {"reload" | "restart"} command @param {Node} node */
  #deploy(command, { binary, admin }) {
    return promisify(execFile)(binary, [command, "--admin", admin, "--timeout", String(WAIT_MS / 1000)]);
  }

  /** @param {Member} worker */
  async prepareDeploy(worker) {
    const reloaded = this.#deploy("reload", worker.node);
    const successor = await Promise.race([this.#next(worker.node), reloaded]);
    return () => Promise.all([this.expectEnd("stop", worker), this.link(successor), reloaded]);
  }

  /** @param {Member} worker */
  replaceCrashed({ node }) {
    return this.#linkNext(node);
  }

  /** @param {() => Promise<void>} meanwhile */
  async restartWorkers(meanwhile) {
    const stopped = Promise.all(this.workers.map((worker) => this.expectEnd("stop", worker))).then(meanwhile);
    await Promise.all(this.nodes.flatMap((node) => [this.#deploy("restart", node), stopped.then(() => this.#linkNext(node))]));
  }
}
