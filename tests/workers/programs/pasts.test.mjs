// Tests `--replay` and `--retain` with a few random sequences of emits and late joins. `cargo xtask trial programs`
// runs many more sequences, and longer faults.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { LANGUAGES } from "../../support/service/service.mjs";
import { Past, Pasts } from "./pasts.mjs";

await isolate();

for (const language of LANGUAGES) {
  test(`${language}: no client that joins late gets a wrong history, without a fault and while packets are lost`, async (t) => {
    const pasts = new Pasts(language);
    t.after(() => pasts.close());
    await pasts.start();
    await pasts.search({ seed: 1, count: 40, faults: [undefined, { kind: "split", instance: 0, ms: 1000 }] });
  });
}

test("a reply is not replayed before its question, although a partition has delayed the storing of the question", async (t) => {
  const pasts = new Pasts("node");
  t.after(() => pasts.close());
  await pasts.start();
  const line = (/** @type {number} */ shift) => ({ step: "emit", event: "line", to: ["a"], how: "plain", shift });
  // The third instance asks, and the first replies. Each program has its own room, so the second owns some of them.
  const program = { before: [], during: [line(1), line(0)], after: [{ step: "page", rooms: ["a"], shift: 0 }] };
  for (const ms of [4000, 7000]) assert.deepEqual(await pasts.run(Array(30).fill(program), { kind: "split", instance: 1, ms }), []);
});

test("the oracle rejects each kind of wrong history", () => {
  const turn = (/** @type {string} */ event, how = "plain", to = ["a"]) => ({ event, how, to });
  const turns = [turn("line"), turn("line", "except"), turn("score"), turn("score"), turn("score", "plain", ["b"]), turn("line"), turn("note")];
  const pastOf = (/** @type {number[]} */ read) => new Past(turns, [...turns.keys()], { rooms: ["a", "b"], joinedAfter: 5, turns: read });
  assert.deepEqual([pastOf([0, 5, 6, 3, 4]).wrong(), pastOf([0, 5, 6, 3, 4]).missing(), pastOf([5, 4]).missing()], [undefined, [], [0, 3, 6]]);
  for (const read of [[1], [2], [4, 3], [0, 0], [5, 0], [6, 0, 5]]) assert.ok(pastOf(read).wrong(), `${read}`);
});
