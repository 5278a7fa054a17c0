// Limits how long the links' frames keep the event loop from the application's pages and timers.
//
// Invariant: frames that wait get at least nine tenths of the time, however long the other callbacks take.

import { performance } from "../timers.js";

const PASS_MS = 10;
/** A pass may last this many times as long as the other callbacks since the previous one. */
const SHARE = 9;

let deadline: number | undefined;
/** The end of the previous pass, if that has left frames. */
let leftAt: number | undefined;

/** Whether the pass has time for another turn. The first turn begins it. */
export function hasTime(): boolean {
  const now = performance.now();
  deadline ??= now + Math.max(PASS_MS, SHARE * (now - (leftAt ?? now)));
  return now < deadline;
}

export function endPass(hasLeftFrames: boolean): void {
  if (deadline !== undefined) leftAt = hasLeftFrames ? performance.now() : undefined;
  deadline = undefined;
}
