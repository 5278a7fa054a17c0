// The exit code of `starling dev` after one of its nodes has ended early.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { starling } from "../support/cluster.mjs";
import { startDev } from "../support/dev.mjs";
import { until } from "../support/wait.mjs";

test("a node that was drained on purpose is no failure", async () => {
  const dev = await startDev(2);
  const drain = spawnSync(starling(), ["drain", "--admin", `http://127.0.0.1:${dev.port + 11}`], { encoding: "utf8" });
  assert.equal(drain.status, 0, drain.stderr);
  await until(() => dev.output.includes("node-1 ended"), 90_000, () => `the end of the node in\n${dev.output}`);
  assert.deepEqual(await dev.stop(), { code: 0, signal: null }, dev.output);
});
