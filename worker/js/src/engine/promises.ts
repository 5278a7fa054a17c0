// Finds out when a promise has settled, without a reaction on it.
//
// A reaction would mark a rejection as handled, and passing the rejection on would end the process although the
// application may have handled it.
//
// An inspection is slow while its code is not in the CPU's cache. The promises of a listener that has never waited for
// I/O are therefore inspected together, at a tick or when their state matters. Such a batch finds a promise pending
// after about one tick of waiting in total, and from then on that listener's promises are inspected at once.

import { isPending } from "../hosts/node.js";
import { onTick } from "../link/ticks.js";
import { clearInterval, performance, setImmediate, setInterval } from "../timers.js";

const STEP_MS = 10;
const PAUSE_MS_MAX = 250;
/** A listener's inspections are batched after this many promises that have settled within their turn. */
const QUICK_RUNS = 100;
const BATCH_MAX = 256;

interface Watch {
  readonly promise: Promise<unknown>;
  readonly since: number;
  readonly deadline: number;
  readonly done: (endedAt?: number) => void;
  readonly listener: object | undefined;
  /** When the promise is inspected next. In the batch, it is the end of the promise's turn. */
  due: number;
}

const watches = new Set<Watch>();
let timer: NodeJS.Timeout | undefined;
/** For each listener, the number of its promises, or `-Infinity` if one of them has outlasted its turn. */
const quickRuns = new WeakMap<object, number>();
const batch: Watch[] = [];
let stopTicks: (() => void) | undefined;
/** Rises with each call of `inspectBatch`. */
let inspections = 0;

/**
 * Calls `done` once: soon after the promise has settled, or after `ms`. With a key for its `listener`, that call may
 * wait for a tick or for `inspectBatch`, and then gets the time at which the promise's turn ended.
 */
export function watchPromise(promise: Promise<unknown>, ms: number, done: Watch["done"], listener?: object): void {
  const [since, before] = [performance.now(), inspections];
  // Most handlers wait for no I/O. Their promises have settled by then, and need no timer to wake the process.
  setImmediate(() => {
    const watch = { promise, since, deadline: since + ms, done, listener, due: performance.now() };
    // A caller of `inspectBatch` may have begun to wait for this promise.
    const canWait = listener && inspections === before && (quickRuns.get(listener) ?? 0) >= QUICK_RUNS;
    if (!canWait) inspectFirst(watch);
    else if (batch.push(watch) >= BATCH_MAX) inspectBatch();
    else stopTicks ??= onTick(inspectBatch);
  });
}

/** Makes sure that no promise which is watched so far waits for a tick. */
export function inspectBatch(): void {
  inspections++;
  if (!stopTicks) return;
  stopTicks();
  stopTicks = undefined;
  for (const watch of batch.splice(0)) inspectFirst(watch);
}

function inspectFirst(watch: Watch): void {
  const [{ listener }, isSlow] = [watch, isPending(watch.promise)];
  if (listener) quickRuns.set(listener, isSlow ? -Infinity : (quickRuns.get(listener) ?? 0) + 1);
  if (!isSlow) return watch.done(watch.due);
  watches.add(watch);
  timer ??= setInterval(step, STEP_MS).unref();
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
