// Samples the memory, descriptors and disk use of the processes that last, and judges the second half of the samples.

import { appendFileSync, readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { residentBytes } from "../support/usage.mjs";
import { now } from "../chaos/workers/clock.mjs";
import { trend } from "./growth.mjs";
import { lasting } from "./operations.mjs";

const MIB = 2 ** 20;
/** History and the records of sessions accumulate for ten minutes, and expire some minutes later. */
export const WARM_UP_MS = 15 * 60_000;
const SAMPLES_MIN = 8;
/** For each quantity, the growth that is noise. Resident memory includes what the allocator has not returned yet, and a full journal evicts a quarter at a time. */
const NOISE = { "heap MiB": 1, "resident MiB": 8, descriptors: 8, "disk MiB": 2, "MiB without the journal": 3, "journal MiB": 12, "used MiB": 12 };

function diskBytes(path) {
  // The store may delete a file at any time.
  const found = statSync(path, { throwIfNoEntry: false });
  return found?.isDirectory() ? readdirSync(path).reduce((sum, name) => sum + diskBytes(join(path, name)), 0) : (found?.size ?? 0);
}

/** The memory budget would shrink the journal to make up for a leak, so the rest of the heap is a series of its own. */
async function inContainer(node, { "heap MiB": heap, descriptors }, container) {
  const journal = (await node.metric("starling_worker_journal_bytes")) / MIB;
  return { [node.name]: { "MiB without the journal": heap - journal, "journal MiB": journal, descriptors }, container: { "used MiB": container.used() / MIB } };
}

export class Resources {
  #dir;
  #start = now();
  /** @type {{at: number, values: Record<string, Record<string, number>>}[]} */
  #samples = [];

  /** @param {string} dir has the nodes' folders, and gets `samples.jsonl` */
  constructor(dir) {
    this.#dir = dir;
  }

  /** Takes a sample, and returns it as a line of text. */
  async sample(fleet, workerHeap) {
    const { nodes, worker } = lasting(fleet);
    const ofProcess = ({ pid }, heap, clients = 0) => ({
      "heap MiB": heap / MIB,
      "resident MiB": residentBytes(pid) / MIB,
      descriptors: readdirSync(`/proc/${pid}/fd`).length - clients,
    });
    const values = {};
    // Clients gather on the nodes that last, so their connections are not counted.
    for (const node of nodes) values[node.name] = ofProcess(node, (await node.metric("starling_heap_allocated_bytes")) - (await node.metric("starling_trace_record_bytes")), await node.metric("starling_connections"));
    values[worker.name] = ofProcess(worker, workerHeap);
    if (fleet.options.containers) Object.assign(values, await inContainer(nodes[0], values[nodes[0].name], fleet.options.containers[0]));
    else values["all nodes"] = { "disk MiB": fleet.nodes.reduce((sum, { name }) => sum + diskBytes(join(this.#dir, name)), 0) / MIB };
    const sample = { at: now() - this.#start, values };
    this.#samples.push(sample);
    appendFileSync(join(this.#dir, "samples.jsonl"), `${JSON.stringify(sample)}\n`);
    return Object.entries(values).map(([name, own]) => `${name} ${Object.values(own).map((value) => Number(value.toFixed(1))).join("/")}`).join(", ");
  }

  /** The trend of each series over the second half, or `undefined` if the trial was too short for that. */
  trends() {
    const half = (now() - this.#start) / 2;
    const samples = this.#samples.filter(({ at }) => at >= half);
    if (half < WARM_UP_MS || samples.length < SAMPLES_MIN) return undefined;
    return Object.entries(samples[0].values).flatMap(([name, own]) =>
      Object.keys(own).map((quantity) => {
        const series = samples.map(({ at, values }) => ({ at, value: values[name][quantity] }));
        return { name: `${name} ${quantity}`, ...trend(series, NOISE[quantity]) };
      }),
    );
  }
}
