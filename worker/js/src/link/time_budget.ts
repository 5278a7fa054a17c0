// Limits the time that one event-loop iteration spends on frames from the nodes, so that the application's HTTP
// requests and timers also run.
//
// Invariant: while frames are queued, they get at least 90% of the time, however long the other callbacks take.

import { performance } from "../timers.js";

const BUDGET_MS = 10;
/** The budget for frames is at least this multiple of the time that other callbacks took since the previous budget. */
const SHARE = 9;

let deadline: number | undefined;
/** When the previous iteration stopped handling frames, if it left some in the queue. */
let leftAt: number | undefined;

/** Whether this iteration may handle more frames. The first call in an iteration starts its budget. */
export function hasTime(): boolean {
  const now = performance.now();
  deadline ??= now + Math.max(BUDGET_MS, SHARE * (now - (leftAt ?? now)));
  return now < deadline;
}

export function endBudget(hasLeftFrames: boolean): void {
  if (deadline !== undefined) leftAt = hasLeftFrames ? performance.now() : undefined;
  deadline = undefined;
}
