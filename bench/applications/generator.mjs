// A run of `loadtest` that takes one ramp or hold at a time, and keeps its users connected in between.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";

/** @typedef {Record<string, any>} Step One hold of a report; docs/reference/loadtest.schema.json has its fields. */

/** The expectations that a hold has failed. @type {(step: Step) => string[]} */
export const failures = ({ checks }) => checks.filter(({ passed }) => !passed).map(({ expectation, value }) => `${expectation} (${value})`);

export class Generator {
  #words;
  /** @type {import("node:child_process").ChildProcessWithoutNullStreams | undefined} */
  #child;
  /** @type {AsyncIterator<string>} */
  #lines;
  /** @type {Promise<string>} */
  #report;

  /**
   * Prepares a run of `loadtest`, which the first `advance` starts. `loadtest` chooses its own number of processes: the
   * fewest that have enough file descriptors.
   * @param {string[]} targets @param {string[]} words the scenario and its flags
   */
  constructor(targets, words) {
    const own = ["--allow-remote", "--plain", "--stepwise", "--json=-"];
    this.#words = ["run", ...words, ...targets.map((url) => `--target=${url}`), ...own];
  }

  /** Takes the next ramp or hold. For a hold, it returns whether that has passed, and its messages a second. */
  async advance() {
    if (this.#child) this.#child.stdin.write("\n");
    else this.#start();
    let output = "";
    while (!output.includes("paused: ")) {
      const { value, done } = await this.#lines.next();
      assert.ok(!done, `loadtest has ended:\n${output}`);
      output += `${value}\n`;
    }
    const [, verdict, rate] = /^(ok|FAILED) .* ([\d.]+) msg\/s/m.exec(output) ?? [];
    return { passed: verdict === "ok", rate: Number(rate) };
  }

  /** Disconnects the users, and returns the holds so far. @returns {Promise<Step[]>} */
  finish() {
    this.#child.kill("SIGINT");
    return this.#steps();
  }

  /** Takes the whole plan without a pause, and returns its holds. @returns {Promise<Step[]>} */
  async runToEnd() {
    await this.advance();
    this.#child.stdin.end();
    return this.#steps();
  }

  async #steps() {
    while (!(await this.#lines.next()).done);
    return JSON.parse(await this.#report).steps;
  }

  #start() {
    const child = (this.#child = spawn("taskset", ["-c", "1", process.env.LOADTEST_BIN, ...this.#words]));
    const kill = () => child.kill();
    process.once("exit", kill);
    child.once("exit", () => process.off("exit", kill));
    this.#lines = createInterface(child.stderr)[Symbol.asyncIterator]();
    this.#report = text(child.stdout);
  }
}
