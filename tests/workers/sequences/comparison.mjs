// One application as a stock server and under `starling start`. The node must do all that the stock server does for a sequence.

import { copyFileSync } from "node:fs";
import { delimiter, join } from "node:path";
import { starling } from "../../support/cluster.mjs";
import { script } from "../../support/service/release.mjs";
import { until } from "../../support/wait.mjs";
import { Random } from "../differential/random.mjs";
import { Application, inPackage } from "../start/harness.mjs";
import { missing, Player, Refused } from "./player.mjs";
import { generate } from "./steps.mjs";

/** @typedef {import("./steps.mjs").Step} Step */
/** @typedef {{refusal?: string, replies: string[], log: string[]}} Outcome */

const LOG_WAIT_MS = 10_000;
/**
 * How long to wait for the stock server's replies, because python-engineio leaves some generated sessions open without
 * one. A short time is safe: at worst, the node is compared with fewer replies.
 */
const STOCK_WAIT_MS = 1_000;
const notes = (log, namespace) => log.filter((entry) => entry.startsWith(`${namespace} note`));

export class Comparison {
  #language;
  #apps = [];
  #runs = 0;

  /** @param {string} language */
  constructor(language) {
    this.#language = language;
  }

  async start() {
    const command = script(this.#language, "server");
    const file = command.at(-1);
    for (const words of [command, [starling(), "start", "--", ...command]]) {
      const app = await Application.create();
      copyFileSync(new URL(file, import.meta.url), join(app.folder, file));
      // Make Python run the .pth file of starling-worker at startup, as it would after `pip install`.
      app.write("sitecustomize.py", `import site; site.addsitedir(${JSON.stringify(inPackage("../python"))})`);
      this.#apps.push(app.spawn(words, { PORT: app.port, PYTHONPATH: [inPackage("../python/src"), app.folder].join(delimiter) }));
    }
    const [stock, node] = this.#apps;
    await stock.until(() => stock.page().catch(() => false));
    await node.until(() => node.output.includes("the application serves pid") && /found \S*socket\.?io/.test(node.output));
  }

  async close() {
    await Promise.all(this.#apps.map((app) => app.kill()));
  }

  /** @param {Step[]} steps @param {number} [stockWaitMs] @returns {Promise<{stock: Outcome, node: Outcome, faults: string[]}>} */
  async compare(steps, stockWaitMs) {
    const stock = await this.#play(this.#apps[0], steps, undefined, stockWaitMs);
    const node = await this.#play(this.#apps[1], steps, stock);
    // Only `confirm` shows that a session has stayed open. A WebSocket may reply to a ping frame while it closes.
    const isAccepted = !stock.refusal && steps.at(-1)[0] === "confirm";
    const inBoth = (one, other, namespace) => notes(one.log, namespace).filter((note) => other.log.includes(note)).join();
    const faults = [
      ...(isAccepted && node.refusal ? [`refused: ${node.refusal}`] : []),
      ...missing(isAccepted ? stock.replies : [], node.replies).map((reply) => `not sent: ${reply}`),
      ...missing(stock.log, node.log).map((entry) => `not handled: ${entry}`),
      ...["/", "/a"].filter((it) => inBoth(stock, node, it) !== inBoth(node, stock, it)).map((it) => `reordered: ${it}`),
    ];
    return { stock, node, faults };
  }

  /** Which of the two servers refuse a step. @param {Step[]} steps */
  async refusers(steps) {
    const outcomes = await Promise.all(this.#apps.map((app) => this.#play(app, steps)));
    return ["stock", "node"].filter((_, index) => outcomes[index].refusal);
  }

  /**
   * Compares both servers on up to `count` generated sequences, and prints each fault. Returns the seeds of the failed
   * sequences, and how many sessions the stock server kept open.
   */
  async compareGenerated(seed, count) {
    const result = { confirmed: 0, failed: [] };
    for (let index = 0; index < count && result.failed.length < 10; index++) {
      const steps = generate(new Random(`${seed}.${index}`), this.#language === "python");
      const { stock, faults } = await this.compare(steps, STOCK_WAIT_MS);
      if (stock.log.includes("/last connect")) result.confirmed++;
      if (faults.length === 0) continue;
      result.failed.push(`${seed}.${index}`);
      console.log(`sequence ${seed}.${index}: ${faults.join("; ")} in ${JSON.stringify(steps)}`);
    }
    return result;
  }

  /** @param {Application} app @param {Step[]} steps @param {Outcome} [expected] What to wait for. @returns {Promise<Outcome>} */
  async #play(app, steps, expected = { replies: [], log: [] }, waitMs = undefined) {
    const run = this.#runs++;
    const player = new Player(app.url, run, expected.refusal ? [] : expected.replies, waitMs);
    const outcome = { replies: player.replies, log: [] };
    try {
      for (const [action, ...packets] of steps) await player[action](...packets);
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      outcome.refusal = error.message;
    }
    const end = performance.now() + LOG_WAIT_MS;
    const isComplete = async () => {
      outcome.log = await (await fetch(`${app.url}/${run}`)).json();
      return missing(expected.log, outcome.log).length === 0 || performance.now() > end;
    };
    await until(isComplete, Infinity, () => "the log");
    player.close();
    return { ...outcome, replies: [...player.replies] };
  }
}
