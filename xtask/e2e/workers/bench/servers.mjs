// The servers of a measurement: application processes, with Redis or one node. All run on core 0.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { Node, freePorts, starling } from "../../lib/cluster.mjs";
import { freePort } from "../../lib/ports.mjs";
import { until } from "../../lib/wait.mjs";

export const ROOMS = 100;
export const WAIT_MS = 60_000;

const replyOf = async (child) => (await once(child, "message", { signal: AbortSignal.timeout(WAIT_MS) }))[0];

function command({ child }, name) {
  child.send(name);
  return replyOf(child);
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

  /** `server` is `redis`, `worker` or `resume`. */
  async start(server, count) {
    this.#server = server;
    const [[ports], folder] = [await freePorts(1), mkdtempSync(join(tmpdir(), "starling-bench-"))];
    process.once("exit", () => {
      this.#children.forEach((child) => child.kill("SIGKILL"));
      rmSync(folder, { recursive: true, force: true });
    });
    const at = (port) => `127.0.0.1:${port}`;
    if (server === "redis") {
      this.#spawn(["redis-server", "--port", ports.client, "--bind", "127.0.0.1", "--save", "", "--dir", folder]);
    } else {
      const flags = ["--listen", at(ports.client), "--admin-listen", at(ports.admin), "--mesh-listen", at(ports.mesh)];
      const env = { ...process.env, STARLING_WORKERS__ENABLED: "true", STARLING_LOG__FILTER: "warn" };
      this.#spawn([starling(), "--node", "bench-0", "--data-dir", folder, ...flags], { env });
      this.#node = new Node("bench-0", flags, ports);
    }
    this.#backend = this.#node?.admin ?? `redis://${at(ports.client)}`;
    await until(() => isListening(ports.client), WAIT_MS, () => `${this.#backend} to listen`);
    await Promise.all(Array.from({ length: count }, () => this.#add()));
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
    await replyOf(child);
    this.#applications.push({ child, port });
    return this.#applications.at(-1);
  }

  /** The address for a new connection, as a round-robin balancer would choose it. */
  nextUrl() {
    return this.#node?.url ?? `http://127.0.0.1:${this.#applications[this.#turn++ % this.#applications.length].port}`;
  }

  heap() {
    return this.#node.metric("starling_heap_allocated_bytes");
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
    for (const child of [...this.#children].reverse()) await this.#kill(child);
    return this.#reports;
  }
}
