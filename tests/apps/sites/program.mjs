// A process of a site, in a process group of its own. The group ends when this process exits.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { openSync } from "node:fs";
import { join } from "node:path";
import { until } from "../../support/wait.mjs";
import { APPLICATIONS, pathOf } from "../catalog.mjs";

/** How long a process may take to start or to stop. It is long, because the machine may be busy. */
export const PROCESS_MS = 120_000;

/** @type {Set<Program>} */
const running = new Set();
process.once("exit", () => running.forEach((program) => program.killGroup()));
let started = 0;

export class Program {
  #child;
  #log;
  #page;
  #ended = false;

  /**
   * Starts the application of a trial.
   *
   * @param {import("../trial.mjs").Trial} trial
   * @param {{port: number, env?: Record<string, string>, launcher?: string[]}} options `launcher` precedes its command.
   */
  constructor({ application, dir, secret }, { port, env: added = {}, launcher = [] }) {
    const data = join(dir, "data");
    const { command, env: own } = APPLICATIONS[application].process(port, data);
    const [file, ...words] = [...launcher, ...command];
    const python = { PYTHONPATH: pathOf("../../worker/python/src"), PYTHONDONTWRITEBYTECODE: "1" };
    const env = { ...process.env, ...python, PORT: String(port), DATA: data, SECRET: secret, ...own, ...added };
    this.#page = APPLICATIONS[application].page;
    this.#log = join(dir, `application-${(started += 1)}.log`);
    const output = openSync(this.#log, "w");
    this.#child = spawn(file, words, { cwd: pathOf(application), env, stdio: ["ignore", output, output], detached: true });
    running.add(this);
    this.#child.once("exit", () => (this.#ended = true));
  }

  /** Waits for a condition, and fails if the process ends first. */
  async until(/** @type {() => Promise<boolean>} */ holds, /** @type {string} */ what) {
    const holdsWhileRunning = () => {
      if (this.#ended) throw new Error(`the application ended with ${this.#child.signalCode ?? this.#child.exitCode}: see ${this.#log}`);
      return holds();
    };
    await until(holdsWhileRunning, PROCESS_MS, () => `${what}: see ${this.#log}`);
  }

  /** Waits until the application is ready at this address. */
  async serves(/** @type {string} */ url) {
    const replies = async () => {
      const response = await fetch(url + (this.#page ?? "/"), { headers: { connection: "close" }, signal: AbortSignal.timeout(PROCESS_MS) }).catch(() => undefined);
      await response?.body?.cancel();
      return response?.status < (this.#page ? 300 : 500);
    };
    await this.until(replies, "the application to serve");
  }

  /** Sends SIGTERM, and waits for the end. */
  async stop() {
    this.#child.kill("SIGTERM");
    await until(() => this.#ended, PROCESS_MS, () => `the application to end after SIGTERM: see ${this.#log}`);
    running.delete(this);
  }

  /** Kills the process with its children, and waits for the end. */
  async kill() {
    this.killGroup();
    if (!this.#ended) await once(this.#child, "exit");
    running.delete(this);
  }

  killGroup() {
    try {
      process.kill(-this.#child.pid, "SIGKILL");
    } catch (error) {
      if (error.code !== "ESRCH") throw error;
    }
  }
}
