// When the worker inspects the promises of a listener that is not `async`, on a virtual clock.

import assert from "node:assert/strict";
import { EventEmitter } from "node:events";
import { test } from "node:test";
import { advance, compute, settle } from "./clock.mjs";

const { BEFORE_MOVE, Work } = await import("../../../worker/js/dist/engine/work.js");

/** A listener that has returned 100 settled promises. `times` gets the duration of each later run. */
async function quickListener() {
  const times = [];
  const durations = { add: (start, end = performance.now()) => times.push(end - start) };
  const [work, emitter] = [new Work({ of: () => durations }), new EventEmitter().on("event", (promise) => promise)];
  const run = (promise = Promise.resolve()) => work.emit(emitter, "event", [promise]);
  for (let count = 0; count < 100; count++) run();
  await settle();
  assert.equal(times.splice(0).length, 100);
  return { work, run, times };
}

test("a quick listener's promises wait for the tick, and keep their own times", async () => {
  const { run, times } = await quickListener();
  run(Promise.resolve().then(() => compute(7)));
  await settle();
  assert.deepEqual(times, []);
  await advance(250);
  assert.deepEqual(times, [7]);
});

test("a move does not wait for that tick", async () => {
  const { work, run } = await quickListener();
  run();
  await settle();
  assert.ok(!work.has(BEFORE_MOVE));
  let isIdle = false;
  run();
  void work.idle(BEFORE_MOVE).then(() => (isIdle = true));
  run();
  await settle();
  assert.ok(isIdle);
});

test("a pending promise delays a move, and ends the batching of its listener", async () => {
  const { work, run, times } = await quickListener();
  let resolve;
  run(new Promise((done) => (resolve = done)));
  await settle();
  assert.ok(work.has(BEFORE_MOVE));
  resolve();
  await advance(10);
  run();
  await settle();
  assert.deepEqual([times, work.has(BEFORE_MOVE)], [[10, 0], false]);
});
