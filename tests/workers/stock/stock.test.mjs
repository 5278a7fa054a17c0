// Runs the same applications on a stock server, under `starling start` and under `starling run`, and compares what they and their visitors see.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { ALLOWED, LISTED } from "./allowed.mjs";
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
  const pages = { start: "applications.md", run: "run.md" };
  for (const [command, allowed] of Object.entries(ALLOWED)) {
    const page = readFileSync(new URL(`../../../docs/reference/${pages[command]}`, import.meta.url), "utf8");
    const section = page.split(/^## /m).find((text) => text.startsWith("Differences from a stock server"));
    const rows = section.match(/(?<=^\| ).*?(?= \|)/gm).filter((name) => name !== "Subject");
    assert.deepEqual(rows, LISTED[command].map(({ name }) => name));
    assert.deepEqual(allowed.filter(({ shownBy }) => !all.some(({ name }) => name === shownBy)), []);
  }
});

test("each commit compares all guards under start, and the commits together compare everything", () => {
  const comparisons = (choice) => select(all, choice).flatMap(({ scenario, commands }) => commands.map((command) => `${command} ${scenario.name}`));
  const shares = Array.from({ length: SHARES }, (_, share) => comparisons({ share }));
  for (const { name } of [...guards, ...all.filter(({ visit }) => visit === guarded)]) {
    assert.ok(shares.every((share) => share.includes(`start ${name}`)), name);
  }
  assert.deepEqual(new Set(shares.flat()), new Set(comparisons({ pattern: "." })));
});

compareAll(all, (way) => new SITES[way](), { concurrency: 2 });
