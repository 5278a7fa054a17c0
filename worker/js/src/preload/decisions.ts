// Runs a site's decisions about its servers one after another, because each waits for the supervisor.

import { exitWith } from "../errors.js";

export type Decide = (decision: () => Promise<unknown>) => Promise<unknown>;

/**
 * Returns a function that runs asynchronous tasks one after another. `failed` receives the error of each that fails.
 */
export function decisionQueue(failed: (error: unknown) => unknown): Decide {
  let last: Promise<unknown> = Promise.resolve();
  const attempt = async (decision: () => Promise<unknown>) => decision();
  return (decision) => (last = last.then(() => attempt(decision).catch(failed)).catch(exitWith));
}
