// Runs a site's decisions about its servers one after another, because each waits for the supervisor.

import { exitWith } from "../errors.js";

export type Decide = (decision: () => Promise<unknown>) => Promise<unknown>;

/** A decision that fails ends the process. One whose turn comes after `isOver` has become true is skipped. */
export function decisionQueue(isOver = () => false): Decide {
  let last: Promise<unknown> = Promise.resolve();
  return (decision) => (last = last.then(() => (isOver() ? undefined : decision())).catch(exitWith));
}
