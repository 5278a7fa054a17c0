// The servers of a measurement: application processes, with Redis or a node. All run on core 0.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { connect } from "node:net";
import { cpus, tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { Node, formed, freePorts, starling } from "../../tests/support/cluster.mjs";
import { freePort } from "../../tests/support/ports.mjs";
import { until } from "../../tests/support/wait.mjs";

export const ROOMS = 100;
export const WAIT_MS = 120_000;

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
  #node;
  #children = new Set();
  #applications = [];
  #reports = [];
  #turn = 0;

  /**
   * @param {"redis" | "worker" | "resume"} server the first is a stock server
   * @param {number} count of application processes
   */
  async start(server, count) {
    this.#server = server;
    const folder = mkdtempSync(join(tmpdir(), "starling-bench-"));
    process.once("exit", () => {
      this.#children.forEach((child) => child.kill("SIGKILL"));
      rmSync(folder, { recursive: true, force: true });
    });
    this.#backend = await (server === "redis" ? this.#startRedis(folder) : this.#startNode(folder));
    await Promise.all(Array.from({ length: count }, () => this.#add()));
    await this.#node?.waitUntilReady();
  }

  async #startRedis(folder) {
    const port = await freePort();
    this.#spawn(["redis-server", "--port", port, "--bind", "127.0.0.1", "--save", "", "--dir", folder]);
    await until(() => isListening(port), WAIT_MS, () => "Redis to listen");
    return `redis://${at(port)}`;
  }

  async #startNode(folder) {
    const [ports] = await freePorts(1);
    const env = { ...process.env, STARLING_SERVER__SHARDS: String(cpus().length), STARLING_WORKERS__ENABLED: "true", STARLING_LOG__FILTER: "warn" };
    const flags = ["--listen", at(ports.client), "--admin-listen", at(ports.admin), "--mesh-listen", at(ports.mesh)];
    const child = this.#spawn([starling(), "--node", "bench", "--data-dir", join(folder, "bench"), ...flags], { env });
    this.#node = Object.assign(new Node("bench", flags, ports), { child });
    await until(() => isListening(ports.client), WAIT_MS, () => "the node to listen");
    await formed([this.#node]);
    return this.#node.admin;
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
    const targets = this.#node ? [this.#node] : this.#applications;
    return targets[this.#turn++ % targets.length].url;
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
