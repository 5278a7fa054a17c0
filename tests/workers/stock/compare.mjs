// Runs scenarios on a stock server and under `starling start`, and fails where the results differ in a way that is not allowed.
// selection.mjs chooses the scenarios, unless SCENARIOS is set to a pattern for their names.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { ALLOWED, allows } from "./allowed.mjs";
import { select, shareOfCommit } from "./selection.mjs";
import { TIMED_OUT } from "./visitors.mjs";

/**
 * @typedef {import("./sites.mjs").Scenario} Scenario
 * @typedef {import("./sites.mjs").Site | import("./deployment.mjs").Deployment} Subject
 * @typedef {{path: string, stock: any, ours: any}} Difference `path` is the scenario's name and the keys to the value, joined by dots.
 */

const { SCENARIOS } = process.env;
/** Headers that describe one hop's framing, or that change with every request. */
const UNCOMPARED = /^(date|connection|keep-alive|content-length|transfer-encoding|sec-websocket-(key|accept))$/;

/** @param {Subject} site @param {Scenario} scenario */
async function observe(site, scenario) {
  try {
    await site.open(scenario);
    const seen = JSON.stringify(await scenario.visit(site), (key, value) => (UNCOMPARED.test(key) ? undefined : value));
    await site.confirm();
    return JSON.parse(seen.replaceAll(new URL(site.url).host, "SITE"));
  } catch (cause) {
    throw new Error(`${cause.message}\n${site.output.slice(-3000)}`, { cause });
  } finally {
    await site.close();
  }
}

/** Two responses with different statuses are one difference. @param {string} path @returns {Difference[]} */
function differences(path, stock, ours) {
  if (isDeepStrictEqual(stock, ours)) return [];
  if (stock?.constructor !== Object || ours?.constructor !== Object) return [{ path, stock, ours }];
  const keys = stock.status === ours.status ? Object.keys({ ...stock, ...ours }) : ["status"];
  return keys.flatMap((key) => differences(`${path}.${key}`, stock[key], ours[key]));
}

/** @param {string} scenario @param {Difference[]} found @param {string} output */
function assertAllowed(scenario, found, output) {
  const unlisted = found.filter((difference) => !ALLOWED.some((entry) => allows(entry, difference)));
  const gone = ALLOWED.filter((entry) => entry.shownBy === scenario && !found.some((difference) => allows(entry, difference)));
  const faults = [
    ...unlisted.map(({ path, stock, ours }) => `${path}: ${JSON.stringify(stock)} on a stock server, ${JSON.stringify(ours)} under start`),
    ...gone.map(({ name }) => `the allowed difference "${name}" no longer occurs`),
  ];
  assert.ok(faults.length === 0, [...faults, output.slice(-1500)].join("\n"));
}

/**
 * Declares a test for each selected scenario.
 * @param {Scenario[]} scenarios @param {(way: "stock" | "start") => Subject} create @param {import("node:test").TestOptions} [options]
 */
export function compareAll(scenarios, create, options = {}) {
  // The sites have process groups of their own, which only an orderly exit ends.
  for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => process.exit(1));
  describe("Starling differs from a stock server only as allowed", options, () => {
    for (const scenario of select(scenarios, { share: shareOfCommit(), pattern: SCENARIOS })) {
      const { name } = scenario;
      test(`${name}, under starling start`, async () => {
        const stock = await observe(create("stock"), scenario);
        assert.ok(!JSON.stringify(stock).includes(TIMED_OUT), `there is nothing to compare: ${JSON.stringify(stock)}`);
        const site = create("start");
        assertAllowed(name, differences(name, stock, await observe(site, scenario)), site.output);
      });
    }
  });
}
