// Runs the same applications on a stock server and under `starling start`, and compares what they and their visitors see.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { ALLOWED } from "./allowed.mjs";
import { compareAll } from "./compare.mjs";
import { nodeOptions, pythonOptions } from "./declared.mjs";
import guards from "./scenarios/guards.mjs";
import mounts from "./scenarios/mounts.mjs";
import options from "./scenarios/options.mjs";
import python from "./scenarios/python.mjs";
import requests from "./scenarios/requests.mjs";
import stops from "./scenarios/stops.mjs";
import { select, SHARES } from "./selection.mjs";
import { SITES } from "./sites.mjs";
import { guarded } from "./visits.mjs";

const node = [...options, ...mounts, ...guards, ...stops];
const all = [...node, ...python, ...requests];

test("each server option has a scenario", () => {
  for (const [declared, scenarios] of [[nodeOptions(), node], [pythonOptions(), python]]) {
    assert.deepEqual(new Set(scenarios.flatMap((scenario) => Object.keys(scenario.options ?? {}))), new Set(declared));
  }
});

test("the allowed differences are those of the manual, and each has a scenario", () => {
  const page = readFileSync(new URL("../../../docs/reference/applications.md", import.meta.url), "utf8");
  const section = page.split(/^## /m).find((text) => text.startsWith("Differences from a stock server"));
  const rows = section.match(/(?<=^\| ).*?(?= \|)/gm).filter((name) => name !== "Subject");
  assert.deepEqual(rows, ALLOWED.map(({ name }) => name));
  assert.deepEqual(ALLOWED.filter(({ shownBy }) => !all.some(({ name }) => name === shownBy)), []);
});

test("every commit runs the scenarios with access checks, and the rotating shares together run all scenarios", () => {
  const comparisons = (choice) => select(all, choice).map(({ name }) => name);
  const shares = Array.from({ length: SHARES }, (_, share) => comparisons({ share }));
  for (const { name } of [...guards, ...all.filter(({ visit }) => visit === guarded)]) {
    assert.ok(shares.every((share) => share.includes(name)), name);
  }
  assert.deepEqual(new Set(shares.flat()), new Set(comparisons({ pattern: "." })));
});

compareAll(all, (way) => new SITES[way](), { concurrency: 2 });
