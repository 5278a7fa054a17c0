// Limits how often a worker reports one session to its backup node, which keeps a copy for recovery (see reports.ts).
// Each report costs a later frame to every node that withdraws it, and copies of the session's events on the backup.

const REPORTS_PER_SECOND = 50;
/**
 * The most bytes per second that one session may send to its backup node. It also limits the events that are copied
 * with one report, and the size of a state that is reported directly after an emit.
 */
export const BYTES_PER_SECOND = 64 * 1024;

/**
 * Limits one session's reports to its backup node, with leaky buckets for their number and their bytes. Each bucket
 * holds the allowance of one second.
 */
export class ReportRate {
  #reports = 0;
  #bytes = 0;
  #newBytes = 0;
  #countedAt = 0;

  /** Adds bytes to the size of the session's next report to its backup node. */
  add(bytes: number): void {
    this.#newBytes += bytes;
  }

  /** Counts a report that is due at the time `ms`, and returns whether it is within the limits. */
  admits(ms: number): boolean {
    const seconds = (ms - this.#countedAt) / 1000;
    this.#reports = leak(this.#reports, REPORTS_PER_SECOND, seconds) + 1;
    this.#bytes = leak(this.#bytes, BYTES_PER_SECOND, seconds) + this.#newBytes;
    this.#newBytes = 0;
    this.#countedAt = ms;
    return this.#reports <= REPORTS_PER_SECOND && this.#bytes <= BYTES_PER_SECOND;
  }
}

/** Drains a bucket. It discards the overflow, so that a burst does not count against much later events. */
function leak(level: number, limit: number, seconds: number): number {
  return Math.max(0, Math.min(level, limit) - seconds * limit);
}
