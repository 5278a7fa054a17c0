// Tracks the other workers that only listen to the application's adapter, and broadcast through the nodes.
//
// A kept adapter has no record of those broadcasts, so a session that it restored would silently lack them.

import { performance } from "../timers.js";
import type { Peers } from "./peers.js";

export class Bypasses {
  readonly #peers: Peers;
  readonly #workers = new Set<string>();
  #lastEnd = -Infinity;

  constructor(peers: Peers) {
    this.#peers = peers;
    peers.onImmediate<string>("bypass", (worker) => this.#workers.add(worker));
  }

  /** Notifies other workers that this one bypasses the adapter. */
  notify(workers: string[]): void {
    for (const worker of workers) this.#peers.sendTo(worker, "bypass", this.#peers.ownId);
  }

  workersChanged(): void {
    for (const worker of this.#workers) {
      if (this.#peers.has(worker)) continue;
      this.#workers.delete(worker);
      this.#lastEnd = performance.now();
    }
  }

  /** Whether any worker has bypassed the adapter in the last `ms` milliseconds. */
  existedWithin(ms: number): boolean {
    return this.#workers.size > 0 || performance.now() - this.#lastEnd < ms;
  }
}
