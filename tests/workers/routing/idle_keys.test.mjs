// The bound on the keys that a worker remembers.

import assert from "node:assert/strict";
import { test } from "node:test";
import { IdleKeys } from "../../../worker/js/dist/session/idle_keys.js";

test("keys that only requests have named are forgotten oldest first, and never displace a used one", () => {
  const keys = new IdleKeys();
  keys.add("board", 1, true);
  for (let count = 0; count < 150_000; count++) keys.add(`guess ${count}`, 2, false);
  assert.deepEqual(["board", "guess 0", "guess 149999"].map((key) => keys.has(key)), [true, false, true]);
  assert.deepEqual([keys.size, keys.forgotten], [100_001, 50_000]);
});
