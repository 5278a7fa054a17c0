// Finds out when a promise has settled, without a reaction on it.
//
// A reaction would mark a rejection as handled, and passing the rejection on would end the process although the
// application may have handled it.

import { isPending } from "../hosts/node.js";
import { clearInterval, performance, setImmediate, setInterval } from "../timers.js";

const STEP_MS = 10;
const PAUSE_MS_MAX = 250;

interface Watch {
  readonly promise: Promise<unknown>;
  readonly since: number;
  readonly deadline: number;
  readonly done: () => void;
  due: number;
}

const watches = new Set<Watch>();
let timer: NodeJS.Timeout | undefined;

/** Calls `done` once: soon after the promise has settled, or after `ms`. */
export function watchPromise(promise: Promise<unknown>, ms: number, done: () => void): void {
  const since = performance.now();
  // Most handlers wait for no I/O. Their promises have settled by then, and need no timer to wake the process.
  setImmediate(() => {
    if (!isPending(promise)) return done();
    watches.add({ promise, since, deadline: since + ms, done, due: since });
    timer ??= setInterval(step, STEP_MS).unref();
  });
}

function step(): void {
  const now = performance.now();
  for (const watch of watches) {
    if (now < watch.due) continue;
    watch.due = now + Math.min((now - watch.since) / 4, PAUSE_MS_MAX);
    if (now < watch.deadline && isPending(watch.promise)) continue;
    watches.delete(watch);
    watch.done();
  }
  if (watches.size > 0) return;
  clearInterval(timer);
  timer = undefined;
}
