// Counts and reports the queries that resolve without a part of the cluster.

import { type Report, StarlingError } from "../errors.js";
import type { Cluster } from "../link/cluster.js";
import { TICK_MS, tickCount } from "../link/ticks.js";

const REPORT_TICKS = 20;

export class Omissions {
  readonly #cluster: Cluster;
  readonly #report: Report;
  #reportedAt = -Infinity;

  constructor(cluster: Cluster, report: Report) {
    this.#cluster = cluster;
    this.#report = report;
  }

  /** How many timer ticks a query to other workers waits for a silent machine, counted from its last sign of life. */
  get patience(): number {
    return this.#cluster.absences.patience;
  }

  note(call: string, omitted: string): void {
    this.#cluster.preferred[0]?.timings?.noteIncompleteQuery();
    if (tickCount() - this.#reportedAt < REPORT_TICKS) return;
    this.#reportedAt = tickCount();
    const message = `the result of ${call} omits ${omitted}, after ${this.patience * TICK_MS} ms without a sign of life`;
    this.#report(new StarlingError("node_unreachable", message));
  }
}
