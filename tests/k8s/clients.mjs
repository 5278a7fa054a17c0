// Controls `chaos clients` (chaos/src/clients.rs), which runs the clients and checks what they received.

import { join } from "node:path";
import { createInterface } from "node:readline";

export class Clients {
  #process;
  #lines;

  /**
   * @param {import("./installation.mjs").Installation} installation
   * @param {{ api: string, keyFile: string, megabytes: number }} stored
   */
  constructor({ cluster, settings, folder }, { api, keyFile, megabytes }) {
    const { clients, rate, pauseMax } = settings.trials;
    const [record, history] = [join(folder, "record.jsonl"), `${megabytes}MB`];
    const options = { clients, rate, "pause-max": pauseMax, record, api, "key-file": keyFile, history };
    const args = Object.entries(options).map(([name, value]) => `--${name}=${value}`);
    this.#process = cluster.start(settings.chaos, ["clients", ...args], ["pipe", "pipe", "inherit"]);
    // `request` reports an exit.
    this.#process.stdin.on("error", () => {});
    this.#lines = createInterface(this.#process.stdout)[Symbol.asyncIterator]();
  }

  /**
   * Sends a request, prints the checker's report, and returns the reply.
   * @param {"fill" | "publish" | "read" | "begin" | "leave" | "end"} request
   * @param {object} [fields]
   * @returns {Promise<any>}
   */
  async request(request, fields) {
    this.#process.stdin.write(`${JSON.stringify({ request, ...fields })}\n`);
    for (;;) {
      const { value, done } = await this.#lines.next();
      if (done) throw new Error(`the clients failed during the request \`${request}\``);
      if (value.startsWith("{")) return JSON.parse(value);
      console.log(`  ${value}`);
    }
  }

  stop() {
    this.#process.kill();
  }
}
