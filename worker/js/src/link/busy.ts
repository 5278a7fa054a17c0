// Measures the utilization of the event loop: the share of the time in which it was not waiting for I/O or a timer.

import { performance } from "../timers.js";

/** A measuring period with a lower event-loop utilization is not reported, so that an idle process wakes no node. */
const REPORTED_MIN = 0.02;
const MS_MAX = 2 ** 31;

export class BusyTime {
  #beganAt = performance.now();
  #idleAtBeginning = performance.nodeTiming.idleTime;
  #hasReported = false;

  /**
   * Ends a measuring period, and returns its busy and elapsed times for the TIMINGS frame. Returns nothing for an idle
   * period, unless there has been no report yet.
   */
  take(): { busy_ms: number; elapsed_ms: number } | undefined {
    const [now, idle] = [performance.now(), performance.nodeTiming.idleTime];
    const elapsed = Math.min(now - this.#beganAt, MS_MAX);
    const busy = Math.max(elapsed - (idle - this.#idleAtBeginning), 0);
    [this.#beganAt, this.#idleAtBeginning] = [now, idle];
    // Other runtimes than Node.js may not record their idle time.
    if (!(idle > 0) || (this.#hasReported && busy < REPORTED_MIN * elapsed)) return undefined;
    this.#hasReported = true;
    return { busy_ms: Math.round(busy), elapsed_ms: Math.round(elapsed) };
  }
}
