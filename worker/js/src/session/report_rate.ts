// Limits how often a worker reports one session to its backup node (see reports.ts). Each report costs a withdrawal at
// every node, and copies of the session's events in the backup's journal.

const REPORTS_PER_SECOND = 50;
/** Also the most bytes of events that are copied with one report, and the largest state that is compared for one. */
export const BYTES_PER_SECOND = 64 * 1024;

/** Two leaky buckets, each of which holds the allowance of one second. */
export class ReportRate {
  #reports = 0;
  #bytes = 0;
  #newBytes = 0;
  #countedAt = 0;

  /** Counts bytes toward the next report. */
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
