// A virtual clock for the worker package, which takes its timers when it loads. Import this file before the package.

import timers from "node:timers";
import promises from "node:timers/promises";

const WAIT_MS = 30_000;
const pending = new Set();
let now = 0;

function start(callback, ms, period) {
  const timer = { callback, period, at: now + Math.max(1, ms), ref: () => timer, unref: () => timer };
  timer.refresh = () => pending.add(Object.assign(timer, { at: now + ms }));
  pending.add(timer);
  return timer;
}

const real = { timers: { ...timers }, sleep: promises.setTimeout };
timers.setTimeout = (callback, ms) => start(callback, ms);
timers.setInterval = (callback, ms) => start(callback, ms, ms);
timers.clearTimeout = timers.clearInterval = (timer) => pending.delete(timer);
promises.setTimeout = (ms, value) => new Promise((resolve) => start(() => resolve(value), ms));
await import("../../../worker/js/dist/timers.js");
for (const name of ["setTimeout", "setInterval", "clearTimeout", "clearInterval"]) timers[name] = real.timers[name];
promises.setTimeout = real.sleep;
performance.now = () => now;

/** Runs the event loop until a condition holds. No virtual time passes. */
export async function reach(condition) {
  for (const end = Date.now() + WAIT_MS; !condition(); await promises.setImmediate()) {
    if (Date.now() > end) throw new Error(`never reached: ${condition}`);
  }
}

/** Runs the event loop for long enough that frames on loopback get their replies. */
export async function settle() {
  for (let pass = 0; pass < 12; pass++) await promises.setImmediate();
}

/** Lets time pass as in a handler that computes. */
export function compute(ms) {
  now += ms;
}

/** Lets time pass, and runs the timers that become due. */
export async function advance(ms) {
  const end = now + ms;
  for (;;) {
    await settle();
    const [timer] = [...pending].filter(({ at }) => at <= end).sort((one, other) => one.at - other.at);
    now = Math.max(now, timer?.at ?? end);
    if (!timer) return;
    if (timer.period) timer.at = now + timer.period;
    else pending.delete(timer);
    timer.callback();
  }
}

/** Calls `callback` periodically. Returns the function that ends this. */
export function every(ms, callback) {
  const timer = start(callback, ms, ms);
  return () => pending.delete(timer);
}
