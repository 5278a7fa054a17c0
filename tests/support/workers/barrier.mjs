// A barrier for workers in the test's process and in a process of their own.

import { setImmediate as nextTurn } from "node:timers/promises";

/** Waits until every node knows that the worker is ready for clients. */
export async function readyOnAllNodes({ io }) {
  // The worker reports in its next turn that it is ready, and the nodes reply to this broadcast after that.
  await nextTurn();
  await io.to("nobody").timeout(20_000).emitWithAck("barrier");
}
