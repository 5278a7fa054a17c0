// The one timer for a worker's periodic checks. With a timer for each link, an idle process would wake for each.

import { clearInterval, setInterval } from "../timers.js";

export const TICK_MS = 250;

const listeners = new Set<() => void>();
let timer: NodeJS.Timeout | undefined;
let count = 0;

/** The number of ticks so far. This clock stands still while the event loop is blocked. */
export function tickCount(): number {
  return count;
}

/** Calls `listener` at every tick, without keeping the process alive. Returns the function that ends this. */
export function onTick(listener: () => void): () => void {
  listeners.add(listener);
  timer ??= setInterval(tick, TICK_MS).unref();
  return () => {
    listeners.delete(listener);
    if (listeners.size > 0) return;
    clearInterval(timer);
    timer = undefined;
  };
}

function tick(): void {
  count++;
  for (const listener of listeners) {
    try {
      listener();
    } catch (error) {
      // An application's listener for warnings must not stop the pings of other links.
      process.nextTick(() => {
        throw error;
      });
    }
  }
}
