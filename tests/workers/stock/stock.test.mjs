// Runs the same applications on a stock server and under `starling run`, and compares what they and their visitors see.
// Only the scenarios marked `short` run, unless SCENARIOS is set to a pattern for their names, as by `cargo xtask trial stock`.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { describe, test } from "node:test";
import { ALLOWED, allows } from "./allowed.mjs";
import { compare } from "./compare.mjs";
import { nodeOptions, pythonOptions } from "./declared.mjs";
import guards from "./scenarios/guards.mjs";
import mounts from "./scenarios/mounts.mjs";
import options from "./scenarios/options.mjs";
import python from "./scenarios/python.mjs";
import stops from "./scenarios/stops.mjs";

const { SCENARIOS } = process.env;
const node = [...options, ...mounts, ...guards, ...stops];
const all = [...node, ...python];
const selected = all.filter(({ name, short }) => (SCENARIOS ? new RegExp(SCENARIOS).test(name) : short));
assert.notEqual(selected.length, 0, `no scenario matches ${SCENARIOS}`);

// The sites have process groups of their own, which only an orderly exit ends.
for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => process.exit(1));

test("each server option has a scenario", () => {
  for (const [declared, scenarios] of [[nodeOptions(), node], [pythonOptions(), python]]) {
    assert.deepEqual(new Set(scenarios.flatMap((scenario) => Object.keys(scenario.options ?? {}))), new Set(declared));
  }
});

test("the allowed differences are those of the manual, and each has a scenario", () => {
  const page = readFileSync(new URL("../../../docs/reference/run-differences.md", import.meta.url), "utf8");
  const rows = page.match(/(?<=^\| ).*?(?= \|)/gm).filter((name) => name !== "Subject");
  assert.deepEqual(rows, ALLOWED.map(({ name }) => name));
  assert.deepEqual(ALLOWED.filter(({ shownBy }) => !all.some(({ name }) => name === shownBy)), []);
});

describe("starling run differs from a stock server only as allowed", { concurrency: 2 }, () => {
  for (const scenario of selected) {
    test(scenario.name, async () => {
      const found = await compare(scenario);
      const unlisted = found.filter((difference) => !ALLOWED.some((entry) => allows(entry, difference)));
      const gone = ALLOWED.filter((entry) => entry.shownBy === scenario.name && !found.some((difference) => allows(entry, difference)));
      const faults = [
        ...unlisted.map(({ path, stock, run }) => `${path}: ${JSON.stringify(stock)} on a stock server, ${JSON.stringify(run)} under run`),
        ...gone.map(({ name }) => `the allowed difference "${name}" no longer occurs`),
      ];
      assert.ok(faults.length === 0, faults.join("\n"));
    });
  }
});
