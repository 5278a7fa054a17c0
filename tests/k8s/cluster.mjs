// The Kubernetes cluster: runs kubectl and other programs, and owns the namespaces and processes of the trials.
//
// Every kubectl call names the kubeconfig, and changes only namespaces that were created here.

import { execFile, spawn, spawnSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { isIPv6 } from "node:net";

/**
 * @typedef {object} Access
 * @property {boolean} [own] The trials started this cluster, and run as root on its node.
 * @property {boolean} [isStatic] The server of the images needs no shared library.
 * @property {string} kubectl
 * @property {string} kubeconfig
 * @property {string | null} [address] Where the node ports are reached.
 * @property {{ current: string, next: string, released: string | null, application?: string }} images
 */

/**
 * Runs a program and returns its output. If it fails, the error contains that output.
 * @param {string} program
 * @param {string[]} args
 * @param {string} [input]
 * @returns {Promise<string>}
 */
export function execute(program, args, input) {
  return new Promise((resolve, reject) => {
    const child = execFile(program, args, { maxBuffer: 1 << 26 }, (error, output) =>
      error ? reject(new Error(`${error.message}${output}`.trim())) : resolve(output),
    );
    // The exit code reports a program that ends before it has read its input.
    child.stdin.on("error", () => {}).end(input);
  });
}

export class Cluster {
  #access;
  #run = randomBytes(3).toString("hex");
  /** @type {string[]} */
  #namespaces = [];
  /** @type {import("node:child_process").ChildProcess[]} */
  #children = [];
  /** The IP address of the node ports. */
  address = "";

  /** @param {Access} access */
  constructor(access) {
    this.#access = access;
  }

  async connect() {
    const [node] = JSON.parse(await this.kubectl(["get", "nodes", "--output=json"])).items;
    const internal = node.status.addresses.find(({ type }) => type === "InternalIP");
    this.address = this.#access.address ?? internal.address;
    console.log(`Kubernetes ${node.status.nodeInfo.kubeletVersion}, node ports at ${this.address}`);
  }

  /** @param {number} port */
  socketAddress(port) {
    return isIPv6(this.address) ? `[${this.address}]:${port}` : `${this.address}:${port}`;
  }

  /**
   * @param {string[]} args
   * @param {object} [input] Sent as JSON to standard input.
   */
  kubectl(args, input) {
    return execute(this.#access.kubectl, this.#withConfig(args), input && JSON.stringify(input));
  }

  /**
   * Starts a kubectl command that keeps running.
   * @param {string[]} args
   * @param {import("node:child_process").StdioOptions} stdio
   */
  follow(args, stdio) {
    return this.start(this.#access.kubectl, this.#withConfig(args), stdio);
  }

  /**
   * Starts a program that is killed at the end of the run, at the latest.
   * @param {string} program
   * @param {string[]} args
   * @param {import("node:child_process").StdioOptions} stdio
   */
  start(program, args, stdio) {
    const child = spawn(program, args, { stdio });
    this.#children.push(child);
    return child;
  }

  /**
   * Creates a namespace that enforces a Pod Security Standard, and returns its name.
   * @param {string} purpose
   * @param {"restricted" | "baseline"} standard
   */
  async createNamespace(purpose, standard) {
    const name = `starling-${this.#run}-${purpose}`;
    const labels = { "pod-security.kubernetes.io/enforce": standard };
    this.#namespaces.push(name);
    await this.kubectl(["create", "--filename=-"], { apiVersion: "v1", kind: "Namespace", metadata: { name, labels } });
    return name;
  }

  /** Ends all processes and deletes all namespaces. It blocks, so that an interrupted trial cannot continue. */
  close() {
    for (const child of this.#children) child.kill("SIGKILL");
    // A cluster of our own is deleted as a whole.
    if (this.#access.own || this.#namespaces.length === 0) return;
    console.log(`Deleting the namespaces starling-${this.#run}-*`);
    const args = ["delete", "namespace", "--ignore-not-found", "--timeout=5m", ...this.#namespaces];
    const { status } = spawnSync(this.#access.kubectl, this.#withConfig(args), { stdio: ["ignore", "ignore", 2] });
    if (status !== 0) throw new Error(`delete these namespaces yourself: ${this.#namespaces.join(" ")}`);
  }

  /** @param {string[]} args */
  #withConfig(args) {
    return [`--kubeconfig=${this.#access.kubeconfig}`, ...args];
  }
}
