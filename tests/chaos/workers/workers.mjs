// The processes of the application. Each connects to the trial when it has loaded, so that the trial can also command those
// that `starling start` has started. It sends one line with its process id and its tag, and then one in reply to each command.

import { once } from "node:events";
import { readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { until } from "../../support/wait.mjs";
import { WAIT_MS, workerOptions } from "./setup.mjs";

/** @typedef {{tag: string, pid: number, socket: import("node:net").Socket}} Arrival */

/** @type {(journal: string) => object[]} */
const entriesOf = (journal) => readFileSync(journal, "utf8").split("\n").slice(0, -1).map((line) => JSON.parse(line));

class Worker {
  #socket;

  /** @param {string} name @param {Arrival} arrival */
  constructor(name, { pid, socket }) {
    [this.name, this.pid, this.#socket] = [name, pid, socket];
    /** @type {Promise<object>} */
    this.exited = new Promise((resolve) => socket.once("close", () => resolve({})));
  }

  get isRunning() {
    return !this.#socket.closed;
  }

  /** Sends a command, and waits for the reply. @param {{command: string}} command */
  async command(command) {
    let replied = false;
    this.#socket.once("data", () => (replied = true)).write(`${JSON.stringify(command)}\n`);
    await until(() => replied || !this.isRunning, WAIT_MS, () => `${this.name} to reply to ${command.command}`);
    if (!replied) throw new Error(`${this.name} has exited`);
  }
}

export class Workers {
  #options;
  #server = createServer((socket) => this.#accept(socket)).unref();
  /** The processes that wait for `configure`, by their tags. @type {Map<string, Arrival>} */
  #arrivals = new Map();
  /** @type {Worker[]} */
  #all = [];

  /** @param {import("./setup.mjs").Setup & {dir: string, python: string, closeWindow: number}} options */
  constructor(options) {
    this.#options = options;
  }

  /** Those that have exited too, oldest first. */
  get all() {
    return [...this.#all];
  }

  async listen() {
    await once(this.#server.listen(0, "127.0.0.1"), "listening");
  }

  /** @param {import("node:net").Socket} socket */
  #accept(socket) {
    // A killed process resets its connection, which `exited` reports.
    const lines = createInterface({ input: socket.on("error", () => {}) }).on("error", () => {});
    lines.once("line", (line) => {
      const arrival = { ...JSON.parse(line), socket };
      this.#arrivals.set(arrival.tag, arrival);
    });
  }

  /** The command line of a process that connects with this tag. @param {string} tag @returns {string[]} */
  commandLine(tag) {
    const [program, script] = this.#options.language === "python" ? [this.#options.python, "application.py"] : [process.execPath, "application.mjs"];
    return [program, fileURLToPath(new URL(script, import.meta.url)), String(this.#server.address().port), tag];
  }

  /**
   * Waits for the next process with this tag, and sends it its settings. It then waits for the command `link`.
   * @param {string} tag @param {import("./setup.mjs").Version} version
   */
  async configure(tag, { packages, broken = false }) {
    await until(() => this.#arrivals.has(tag), WAIT_MS, () => `the application to start: see ${tag}.log`);
    const worker = new Worker(`w${this.#all.length}`, this.#arrivals.get(tag));
    this.#arrivals.delete(tag);
    this.#all.push(worker);
    const [{ groups, tick, closeWindow, signIn, routeBy, presence, ballast, dir }, journal] = [this.#options, this.#journalOf(worker)];
    writeFileSync(journal, "");
    const settings = { name: worker.name, journal, groups, tick, packages, closeWindow, signIn, routeBy, presence, ballast, dir, broken };
    await worker.command({ command: "configure", ...settings, ...workerOptions(this.#options) });
    return worker;
  }

  /** @param {Worker} worker */
  #journalOf({ name }) {
    return join(this.#options.dir, `${name}.jsonl`);
  }

  /** The complete entries of all journals. */
  journals() {
    return this.#all.flatMap((worker) => entriesOf(this.#journalOf(worker)));
  }

  /** Removes the entries from all journals, and returns them. No worker may be starting, stopping or frozen. */
  async takeJournals() {
    const taken = [];
    for (const worker of this.#all) {
      const journal = this.#journalOf(worker);
      const previous = `${journal}.previous`;
      renameSync(journal, previous);
      writeFileSync(journal, "");
      if (worker.isRunning) await worker.command({ command: "reopen" });
      taken.push(entriesOf(previous));
      rmSync(previous);
    }
    return taken.flat();
  }
}
