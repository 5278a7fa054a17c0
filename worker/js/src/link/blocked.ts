// Measures how long the event loop has been blocked.
//
// A probe timer does that while the process works. It rests while the process is idle, where it would cause most wake-ups.
// The event loop's own record of its idle time then shows a block at the next tick.

import { clearInterval, performance, setInterval } from "../timers.js";
import { onTick, TICK_MS } from "./ticks.js";

/** The event loop counts as blocked for as long as a timer with this period is late, if that is at least `LATE_MS`. */
const PROBE_MS = 50;
const LATE_MS = 10;
/** The probe runs after a tick with this much work. Twice as much could not yet be mistaken for a block. */
const BUSY_MS = PROBE_MS / 2;

export class BlockedTime {
  #ms = 0;
  #timer: NodeJS.Timeout | undefined;
  #probedAt = performance.now();
  #tickedAt = this.#probedAt;
  #idleAtTick = performance.nodeTiming.idleTime;

  /** It measures until the process ends. */
  constructor() {
    onTick(() => this.#tick());
  }

  /** The total so far. */
  get ms(): number {
    return this.#ms;
  }

  #tick(): void {
    const [now, idle] = [performance.now(), performance.nodeTiming.idleTime];
    const elapsed = now - this.#tickedAt;
    const busy = elapsed - (idle - this.#idleAtTick);
    // A process that is frozen while it waits seems idle, but its tick is late.
    this.#add(this.#timer ? now - this.#probedAt - PROBE_MS : Math.max(busy - PROBE_MS, elapsed - TICK_MS));
    [this.#tickedAt, this.#probedAt, this.#idleAtTick] = [now, now, idle];
    if (busy >= BUSY_MS) {
      this.#timer ??= setInterval(() => this.#probe(), PROBE_MS).unref();
    } else {
      clearInterval(this.#timer);
      this.#timer = undefined;
    }
  }

  #probe(): void {
    const now = performance.now();
    this.#add(now - this.#probedAt - PROBE_MS);
    this.#probedAt = now;
  }

  #add(late: number): void {
    if (late >= LATE_MS) this.#ms += Math.round(late);
  }
}
