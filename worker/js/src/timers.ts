// The package's timers and clock. Test frameworks replace the global ones with fakes, under which a link would never
// send its frames, so these are taken from their modules when the package loads.

import timers from "node:timers";
import promises from "node:timers/promises";

export { performance } from "node:perf_hooks";
export const { clearImmediate, clearInterval, clearTimeout, setImmediate, setInterval, setTimeout } = timers;
export const { setImmediate: nextTurn, setTimeout: sleep } = promises;

/** As `queueMicrotask`, which is faked too. */
export function soon(callback: () => unknown): void {
  void Promise.resolve().then(callback);
}
