// The package's timers and clock. Test frameworks replace the global ones with fakes, under which a link would never
// send its frames, so these are taken from their modules when the package loads.

import timers from "node:timers";
import promises from "node:timers/promises";

export { performance } from "node:perf_hooks";
export const { clearImmediate, clearInterval, clearTimeout, setImmediate } = timers;
export const [setInterval, setTimeout] = [own(timers.setInterval), own(timers.setTimeout)];
export const { setImmediate: nextTurn, setTimeout: sleep } = promises;

let isCreating = false;

/** Whether this package, and not the application, is creating the current timer. */
export function isOwnTimer(): boolean {
  return isCreating;
}

function own<Create extends (...args: never[]) => NodeJS.Timeout>(create: Create): Create {
  return ((...args) => {
    isCreating = true;
    try {
      return create(...args);
    } finally {
      isCreating = false;
    }
  }) as Create;
}

/** As `queueMicrotask`, which is faked too. */
export function soon(callback: () => unknown): void {
  void Promise.resolve().then(callback);
}
