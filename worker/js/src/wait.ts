// Bounded waits.

import { clearTimeout, performance, setTimeout, sleep } from "./timers.js";
import { milliseconds } from "./wire/outbound.js";

const POLL_MS_MAX = 25;

/** Resolves to true when `condition` holds, or to false after `ms`. */
export async function until(condition: () => boolean, ms: number): Promise<boolean> {
  const deadline = performance.now() + ms;
  for (let pause = 1; !condition(); pause = Math.min(2 * pause, POLL_MS_MAX)) {
    if (performance.now() >= deadline) return false;
    await sleep(pause);
  }
  return true;
}

export async function atMost(ms: number, work: Promise<unknown>): Promise<void> {
  let timer;
  await Promise.race([work, new Promise((resolve) => (timer = setTimeout(resolve, milliseconds(ms))))]);
  clearTimeout(timer);
}

/** A promise and its `resolve`. Node.js 20 has no `Promise.withResolvers`. */
export function deferred<T>(): { promise: Promise<T>; resolve: (value: T) => void } {
  let resolve!: (value: T) => void;
  return { promise: new Promise<T>((settle) => (resolve = settle)), resolve };
}
