// The worker's timers must not wake a process that has nothing to do.

import assert from "node:assert/strict";
import { createHook, executionAsyncResource } from "node:async_hooks";
import { test } from "node:test";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { watchPromise } from "../../../worker/js/dist/engine/promises.js";
import { Backlog } from "../../../worker/js/dist/link/backlog.js";
import { BlockedTime } from "../../../worker/js/dist/link/blocked.js";
import { Positions } from "../../../worker/js/dist/link/positions.js";
import { until } from "../../support/wait.mjs";

const block = (ms) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);

/** How often any timer fires during `work`. */
async function timersDuring(work) {
  let count = 0;
  const hook = createHook({ before: () => void (count += executionAsyncResource().constructor.name === "Timeout") }).enable();
  await work();
  hook.disable();
  return count;
}

test("a promise that waits for no I/O is settled by the next turn, and a slower one is polled", async () => {
  const done = [];
  let resolve;
  const slow = new Promise((settle) => (resolve = settle));
  watchPromise(Promise.resolve().then(() => {}), 60_000, () => done.push("quick"));
  watchPromise(slow, 60_000, () => done.push("slow"));
  await nextTurn();
  assert.deepEqual(done, ["quick"]);
  resolve();
  await until(() => done.includes("slow"), 10_000, () => "the slow promise");
});

test("the probe of the event loop rests in an idle process, which still reports each block", async () => {
  const blocked = new BlockedTime();
  // A second has four ticks and the pause itself. The probe would add twenty.
  const rests = () => until(async () => (await timersDuring(() => sleep(1000))) < 10, 60_000, () => "the probe to rest");
  await rests();
  for (const state of ["resting", "running"]) {
    const before = blocked.ms;
    block(150);
    await until(() => blocked.ms - before >= 99, 10_000, () => `a block to be counted while the probe is ${state}`);
  }
  await rests();
});

test("confirmations are due once a second, and at each tick while much is kept", () => {
  const positions = new Positions();
  const backlog = new Backlog(positions, 128 << 10);
  const dueTicks = () => Array.from({ length: 8 }, () => (backlog.tick(), backlog.isConfirmationDue)).filter(Boolean).length;
  backlog.linked(1);
  for (const [bytes, expected] of [[100, 2], [2000, 8]]) {
    positions.next();
    backlog.keep(Buffer.alloc(bytes));
    assert.equal(dueTicks(), expected);
  }
});
