// A job of a service, which emits the events that a load gives it.

import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { script } from "../service/release.mjs";

const EMITTER = fileURLToPath(new URL("emitter", import.meta.url));

export class Job {
  #program;
  #confirmations;

  /** Use `start`. @param {import("../machines.mjs").Program} program */
  constructor(program) {
    this.#program = program;
    this.#confirmations = createInterface(program.child.stdout)[Symbol.asyncIterator]();
    // `send` reports a job that has ended.
    program.child.stdin.on("error", () => {});
    this.name = `job-${program.child.pid}`;
  }

  /**
   * Starts a job, and waits until it can emit. It uses Redis if its mode has that, and Starling's emitter otherwise.
   * @param {import("../service/service.mjs").Service} service @param {string} language
   * @param {import("../service/release.mjs").Release} [changes]
   */
  static async start(service, language, changes) {
    const job = new Job(await service.startJob({ ...changes, command: script(language, EMITTER) }));
    await job.send("empty", ["start", 0]);
    return job;
  }

  /** Resolves when the job has sent the event. @param {string} room @param {unknown[]} args */
  async send(room, args) {
    this.#program.child.stdin.write(`${JSON.stringify([room, args])}\n`);
    if ((await this.#confirmations.next()).done) throw this.#failure();
  }

  /** Lets the job send what it has been given, and rejects unless it then exits with 0. */
  async end() {
    this.#program.child.stdin.end();
    if ((await this.#program.exited) !== 0) throw this.#failure();
  }

  kill() {
    return this.#program.stop("SIGKILL");
  }

  #failure() {
    return new Error(`${this.name} has failed: ${this.#program.output.slice(-1000)}`);
  }
}
