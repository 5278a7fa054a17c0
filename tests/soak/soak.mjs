// Runs the worker trial for a long time. Each round is an operation, traffic until the interval ends, a check and a sample.

import { writeFileSync } from "node:fs";
import { loadavg } from "node:os";
import { join } from "node:path";
import { call, page, publish } from "../support/api.mjs";
import { pause } from "../support/wait.mjs";
import { coverage } from "../chaos/workers/check.mjs";
import { indexed } from "../chaos/workers/check/record.mjs";
import { now } from "../chaos/workers/clock.mjs";
import { printByStep } from "../chaos/workers/report.mjs";
import { Trial } from "../chaos/workers/trial.mjs";
import { readHistory, stored } from "./history.mjs";
import { Ledger } from "./ledger.mjs";
import { OPERATIONS, lasting, randomOperations } from "./operations.mjs";
import { Resources, WARM_UP_MS } from "./resources.mjs";
import { Visitors } from "./visitors.mjs";

const EXAMPLES = 2;
/** How many rounds with violations leave their record. */
const RECORDS_MAX = 10;
/** The least time between an operation and a sample. */
const CALM_MS = 5000;
const REPLACEMENTS_PER_HOUR = 50;

/** A slot takes memory from its first use on. The visitors' rooms would need hours to reach all 4,096, which would look like a leak. */
async function openSlots(node) {
  for (let batch = 0; batch < 256; batch += 1) {
    await call(node, "publish", { rooms: Array.from({ length: 128 }, (_, n) => `slot:${batch}:${n}`), event: "open", volatile: true });
  }
}

export class Soak {
  #options;
  #trial;
  #ledger = new Ledger();
  #visitors;
  #resources;
  /** The copies of history that the next check compares with the record. */
  #copies = [];
  #rounds = 0;
  #failedRounds = 0;
  #sampledAt = now();

  /** @param {object} options those of a `Trial`, and `duration` and `interval` in milliseconds */
  constructor(options) {
    this.#options = options;
    this.#trial = new Trial(options);
    this.#visitors = new Visitors(this.#trial, this.#ledger);
    this.#resources = new Resources(options.dir);
  }

  /** Returns whether the trial passed. */
  async run() {
    const last = await this.#trial.run(this.#options.current, this.#steps());
    this.#check(this.#ledger.record(last), last.steps.at(-1).name === "end");
    console.log(`\n${this.#rounds} operations, ${this.#visitors.count} visitors, ${this.#failedRounds} checks with violations`);
    const trends = this.#resources.trends();
    if (!trends) console.log("growth was not judged: that needs 30 minutes, and 8 rounds in the second half");
    for (const { name, median, growth, allowed, isFlat } of trends ?? []) {
      console.log(`${isFlat ? "flat " : "GROWS"}  ${name}: ${median.toFixed(1)}, changed by ${growth.toFixed(1)} in the second half (at most ${allowed.toFixed(1)})`);
    }
    const isContained = !this.#options.containers || (await this.#endContainers());
    return this.#failedRounds === 0 && isContained && (trends ?? []).every(({ isFlat }) => isFlat);
  }

  /** Removes the containers. Returns whether the kernel killed nothing, although the journal was full and enough instances were replaced. */
  async #endContainers() {
    const [{ containers, duration }, { fleet }] = [this.#options, this.#trial];
    const kills = containers.reduce((sum, container) => sum + container.kills(), 0);
    const evicted = (await fleet.nodes[0]?.metric("starling_memory_evicted_bytes_total", { kind: "journal" })) ?? 0;
    const wanted = Math.floor((REPLACEMENTS_PER_HOUR * duration) / 3_600_000);
    console.log(`${this.#rounds} replacements (at least ${wanted}), ${kills} processes killed for memory, ${Math.round(evicted / 2 ** 20)} MiB evicted from the first journal`);
    fleet.killAll();
    await Promise.all(containers.map((container) => container.remove()));
    return kills === 0 && evicted > 0 && this.#rounds >= wanted;
  }

  *#steps() {
    const { duration, interval } = this.#options;
    if (duration > WARM_UP_MS) yield { name: "open-slots", run: () => openSlots(this.#trial.nextNode()) };
    const end = now() + duration;
    this.#visitors.start();
    for (const name of randomOperations(this.#options)) {
      const next = now() + interval;
      yield { name, run: () => this.#operate(name) };
      // The checker excuses some things in the step of a fault, so the rest of the interval is a step of its own.
      yield { name: "traffic", run: () => pause(Math.max(CALM_MS, next - now() - CALM_MS)).then(() => this.#inspect()) };
      if (now() >= end) break;
    }
    yield { name: "end", run: () => this.#visitors.stop() };
  }

  async #operate(name) {
    this.#rounds += 1;
    const copy = await OPERATIONS[name](this.#trial);
    if (copy) this.#copies.push(copy);
  }

  async #inspect() {
    const { fleet } = this.#trial;
    await this.#probe().catch((error) => this.#trial.fail("stuck", error));
    await lasting(fleet).worker.command({ command: "heap" });
    const entries = await this.#trial.takeJournal();
    this.#ledger.append(entries);
    const sample = await this.#resources.sample(fleet, entries.find(({ type }) => type === "heap").size);
    const record = this.#ledger.record(this.#trial.snapshot());
    const lag = record.lags.reduce((longest, { from, to }) => Math.max(longest, to > this.#sampledAt ? to - from : 0), 0);
    console.log(`            ${sample}; load ${loadavg()[0].toFixed(1)}, longest lag ${Math.round(lag)} ms, ${record.journal.length} entries`);
    this.#check(record);
    this.#ledger.trim(record);
    this.#sampledAt = now();
  }

  /** Each node must be ready, and must store a message in a new room that another node then reads. One of them reads all history. */
  async #probe() {
    const { nodes } = this.#trial.fleet;
    for (const [index, node] of nodes.entries()) {
      const readiness = await node.ask("/readyz");
      const [text, room, reader] = [await readiness.text(), `chat:${this.#rounds}-${node.name}`, nodes.at(index - 1)];
      if (!readiness.ok) throw new Error(`${node.name} is not ready: ${text}`);
      await publish(node, room, [room]);
      const { items } = await page(reader, room);
      if (items.length !== 1) throw new Error(`${reader.name} read ${items.length} messages of ${room} instead of one`);
    }
    this.#copies.push(await readHistory(nodes[this.#rounds % nodes.length], this.#options.groups));
  }

  #check(raw, hasDrained = false) {
    const record = indexed(raw);
    const idle = Object.entries(coverage(raw)).filter(([, count]) => count === 0);
    const violations = [
      ...this.#ledger.check(raw, hasDrained),
      ...this.#copies.splice(0).flatMap((copy) => [...stored(record, copy)]),
      ...idle.map(([text]) => ({ kind: "no-traffic", at: raw.end, text })),
    ];
    if (violations.length === 0) return;
    printByStep(record, violations, EXAMPLES);
    this.#failedRounds += 1;
    if (this.#failedRounds <= RECORDS_MAX) writeFileSync(join(this.#options.dir, `record-${this.#failedRounds}.json`), JSON.stringify(raw));
  }
}
