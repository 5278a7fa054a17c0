// Limits what the reports of one session cost. Each one follows a withdrawal at every node, and adds copies of the
// session's events to the journal of its backup.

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

/** What has overflowed is forgotten, so that a burst does not count against the events long after it. */
function leak(level: number, limit: number, seconds: number): number {
  return Math.max(0, Math.min(level, limit) - seconds * limit);
}
