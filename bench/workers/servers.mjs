// The servers of a measurement: application processes, with Redis or nodes. All run on core 0.

import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { Node, formed, freePorts, starling } from "../../tests/support/cluster.mjs";
import { freePort } from "../../tests/support/ports.mjs";
import { cpuMs, residentBytes } from "../../tests/support/usage.mjs";
import { until } from "../../tests/support/wait.mjs";

export const ROOMS = 100;
export const WAIT_MS = 120_000;

export const sum = (numbers) => numbers.reduce((total, number) => total + number, 0);
const at = (port) => `127.0.0.1:${port}`;

async function replyOf(child, what) {
  const [reply] = await once(child, "message", { signal: AbortSignal.timeout(WAIT_MS) }).catch((cause) => {
    throw new Error(`an application did not finish ${what} in ${WAIT_MS} ms`, { cause });
  });
  return reply;
}

function command({ child }, name) {
  child.send(name);
  return replyOf(child, name);
}

function isListening(port) {
  const socket = connect(port, "127.0.0.1");
  return once(socket, "connect").then(() => socket.destroy(), () => false);
}

export class Servers {
  #server;
  #backend;
  #nodes = [];
  #children = new Set();
  #applications = [];
  #reports = [];
  #turn = 0;

  /**
   * @param {"redis" | "streams" | "worker" | "resume" | "recover"} server the first two are stock servers
   * @param {number} count of application processes
   * @param {number} nodes how many, unless the servers are stock
   */
  async start(server, count, nodes = 1) {
    this.#server = server;
    const folder = mkdtempSync(join(tmpdir(), "starling-bench-"));
    process.once("exit", () => {
      this.#children.forEach((child) => child.kill("SIGKILL"));
      rmSync(folder, { recursive: true, force: true });
    });
    this.#backend = await (["redis", "streams"].includes(server) ? this.#startRedis(folder) : this.#startNodes(folder, nodes));
    await Promise.all(Array.from({ length: count }, () => this.#add()));
    await Promise.all(this.#nodes.map((node) => node.waitUntilReady()));
  }

  async #startRedis(folder) {
    const port = await freePort();
    this.#spawn(["redis-server", "--port", port, "--bind", "127.0.0.1", "--save", "", "--dir", folder]);
    await until(() => isListening(port), WAIT_MS, () => "Redis to listen");
    return `redis://${at(port)}`;
  }

  async #startNodes(folder, nodes) {
    const [all, key] = [await freePorts(nodes), join(folder, "cluster.key")];
    writeFileSync(key, randomBytes(32).toString("hex"), { mode: 0o600 });
    const env = { ...process.env, STARLING_WORKERS__ENABLED: "true", STARLING_LOG__FILTER: "warn" };
    this.#nodes = all.map((ports, index) => {
      const [name, others] = [`bench-${index}`, all.filter((other) => other !== ports)];
      const flags = ["--listen", at(ports.client), "--admin-listen", at(ports.admin), "--mesh-listen", at(ports.mesh)];
      if (all.length > 1) flags.push("--cluster-key-file", key, ...others.flatMap(({ mesh }) => ["--seed", at(mesh)]));
      const child = this.#spawn([starling(), "--node", name, "--data-dir", join(folder, name), ...flags], { env });
      return Object.assign(new Node(name, flags, ports), { child });
    });
    await Promise.all(all.map(({ client }) => until(() => isListening(client), WAIT_MS, () => "a node to listen")));
    await formed(this.#nodes);
    return this.#nodes[0].admin;
  }

  #spawn(words, options) {
    const child = spawn("taskset", ["-c", "0", ...words], { stdio: ["ignore", "ignore", "inherit"], ...options });
    this.#children.add(child);
    return child.once("exit", (code) => {
      if (this.#children.has(child)) throw new Error(`${words.join(" ")} exited with ${code}`);
    });
  }

  async #kill(child) {
    this.#children.delete(child);
    child.kill("SIGKILL");
    await once(child, "exit");
  }

  async #add() {
    const port = await freePort();
    const settings = JSON.stringify({ server: this.#server, backend: this.#backend, port, rooms: ROOMS });
    const script = fileURLToPath(new URL("application.mjs", import.meta.url));
    const child = this.#spawn([process.execPath, script, settings], { stdio: ["ignore", "ignore", "inherit", "ipc"] });
    await replyOf(child, "its start");
    this.#applications.push({ child, url: `http://${at(port)}` });
    return this.#applications.at(-1);
  }

  /** The address for a new connection, as a round-robin balancer would choose it. */
  nextUrl() {
    const targets = this.hasNodes ? this.#nodes : this.#applications;
    return targets[this.#turn++ % targets.length].url;
  }

  get hasNodes() {
    return this.#nodes.length > 0;
  }

  /** The resident bytes and the CPU milliseconds of the application processes, and of the nodes or Redis. */
  usage() {
    const applications = this.#applications.map(({ child }) => child);
    const total = (children) => ({ bytes: sum(children.map(({ pid }) => residentBytes(pid))), ms: sum(children.map(({ pid }) => cpuMs(pid))) });
    return { applications: total(applications), others: total([...this.#children].filter((child) => !applications.includes(child))) };
  }

  commandAll(name) {
    return Promise.all(this.#applications.map((application) => command(application, name)));
  }

  /** Starts an application process, and then stops the oldest gracefully. */
  async replaceOldest() {
    await command(await this.#add(), "broadcast");
    const old = this.#applications.shift();
    await command(old, "close");
    this.#reports.push(await command(old, "report"));
    await this.#kill(old.child);
  }

  /** Ends all processes, and returns the reports of all applications that have run. */
  async stop() {
    this.#reports.push(...(await this.commandAll("report")));
    await this.kill();
    return this.#reports;
  }

  /** Ends the processes that still run, and waits for them. */
  async kill() {
    for (const child of [...this.#children].reverse()) await this.#kill(child);
  }
}
