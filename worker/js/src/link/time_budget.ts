// Limits the time that one event-loop iteration spends on frames from the nodes, so that the application's HTTP
// requests and timers also run.
//
// Invariant: while frames are queued, they get at least 90% of the time, however long the other callbacks take.

import { performance } from "../timers.js";

const BUDGET_MS = 10;
/**
 * An event-loop iteration may spend this many times as long on the nodes' frames as the application's other callbacks
 * have just taken, if that is more than `BUDGET_MS`.
 */
const SHARE = 9;

let deadline: number | undefined;
/** When the previous event-loop iteration stopped handling the nodes' frames, if it left some in the queue. */
let leftAt: number | undefined;

/** Whether this event-loop iteration has time left for more frames. Its first call starts the time budget. */
export function hasTime(): boolean {
  const now = performance.now();
  deadline ??= now + Math.max(BUDGET_MS, SHARE * (now - (leftAt ?? now)));
  return now < deadline;
}

export function endBudget(hasLeftFrames: boolean): void {
  if (deadline !== undefined) leftAt = hasLeftFrames ? performance.now() : undefined;
  deadline = undefined;
}
