// Counts and reports the queries that resolve without a part of the cluster.

import { type Report, StarlingError } from "../errors.js";
import { PATIENCE_TICKS } from "../link/absences.js";
import type { Cluster } from "../link/cluster.js";
import { TICK_MS, tickCount } from "../link/ticks.js";

/** A query with a shorter timeout fails at its end, as on a stock server. Any other goes on without what is absent. */
export const PATIENCE_MS = PATIENCE_TICKS * TICK_MS;

export class Omissions {
  readonly #cluster: Cluster;
  readonly #report: Report;
  #reportedAt = -Infinity;

  constructor(cluster: Cluster, report: Report) {
    this.#cluster = cluster;
    this.#report = report;
  }

  note(call: string, omitted: string): void {
    this.#cluster.preferred[0]?.timings?.noteIncompleteQuery();
    if (tickCount() - this.#reportedAt < PATIENCE_TICKS) return;
    this.#reportedAt = tickCount();
    const message = `the result of ${call} omits ${omitted}, after ${PATIENCE_MS} ms without a sign of life`;
    this.#report(new StarlingError("node_unreachable", message));
  }
}
