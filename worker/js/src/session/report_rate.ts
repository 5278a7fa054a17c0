// Limits how often a worker sends a session's state (a "report") to its backup node, which keeps a copy for recovery.
// Reports are costly: each one copies the session's events, and when the session next changes, the worker must notify
// every node that the report is outdated.

const REPORTS_PER_SECOND = 50;
/**
 * The most bytes per second that a worker sends to a backup node for one session. It also limits the size of the events
 * that one backup update copies, and of a state that is backed up directly after an emit.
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

  /** Counts an update of the session's backup at the time `ms`, and returns whether it is within the rate limits. */
  admits(ms: number): boolean {
    const seconds = (ms - this.#countedAt) / 1000;
    this.#reports = leak(this.#reports, REPORTS_PER_SECOND, seconds) + 1;
    this.#bytes = leak(this.#bytes, BYTES_PER_SECOND, seconds) + this.#newBytes;
    this.#newBytes = 0;
    this.#countedAt = ms;
    return this.#reports <= REPORTS_PER_SECOND && this.#bytes <= BYTES_PER_SECOND;
  }
}

/** The level of a leaky bucket after `seconds`. Overflow is discarded, so that a burst is forgotten in a second. */
function leak(level: number, limit: number, seconds: number): number {
  return Math.max(0, Math.min(level, limit) - seconds * limit);
}
