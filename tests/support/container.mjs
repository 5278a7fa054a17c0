// A memory cgroup, which stands for a container. It needs root.

import { randomUUID } from "node:crypto";
import { mkdirSync, readFileSync, rmdirSync, writeFileSync } from "node:fs";
import { until } from "./wait.mjs";

const WAIT_MS = 60_000;

export class Container {
  #folder;
  #isVersion1;

  /** The cgroup lies below this process's own with version 1, and beside it with version 2, which allows no other place. @param {number} megabytes */
  constructor(megabytes) {
    const groups = readFileSync("/proc/self/cgroup", "utf8");
    const version1 = groups.match(/:memory:(.*)/)?.[1];
    const parent = version1 ? `/memory${version1}` : groups.match(/^0::(.*)\//m)[1];
    [this.#folder, this.#isVersion1] = [`/sys/fs/cgroup${parent}/starling-test-${randomUUID()}`, Boolean(version1)];
    mkdirSync(this.#folder);
    writeFileSync(`${this.#folder}/${version1 ? "memory.limit_in_bytes" : "memory.max"}`, String(megabytes * 2 ** 20));
  }

  /** The words that run the command after them in the container. @returns {string[]} */
  get launcher() {
    return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', `${this.#folder}/cgroup.procs`];
  }

  /** The bytes in use, without cached files. @returns {number} */
  used() {
    return this.#field("memory.stat", this.#isVersion1 ? "total_rss" : "anon");
  }

  /** How many processes the kernel has killed for memory. @returns {number} */
  kills() {
    return this.#field(this.#isVersion1 ? "memory.oom_control" : "memory.events", "oom_kill");
  }

  /** Waits until its processes have ended, and removes it. @returns {Promise<void>} */
  async remove() {
    await until(() => this.#read("cgroup.procs") === "", WAIT_MS, () => `the processes of ${this.#folder} to end`);
    rmdirSync(this.#folder);
  }

  /** @param {string} file @param {string} name */
  #field(file, name) {
    return Number(this.#read(file).match(`(?:^|\n)${name} (\\d+)`)[1]);
  }

  /** @param {string} file */
  #read(file) {
    return readFileSync(`${this.#folder}/${file}`, "utf8");
  }
}
