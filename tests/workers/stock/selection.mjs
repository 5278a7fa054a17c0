// Chooses the comparisons of a run, because all of them would take too long for CI.
//
// Each run compares the scenarios marked `always`, and one of `SHARES` equal shares of all scenarios. The commit
// selects the share, so every run of one commit compares the same scenarios.

import { spawnSync } from "node:child_process";

/** @typedef {import("./sites.mjs").Scenario} Scenario */

export const SHARES = 12;

/** A tree without Git has the first share. */
export function shareOfCommit() {
  const { status, stdout } = spawnSync("git", ["rev-parse", "HEAD"], { cwd: new URL(".", import.meta.url), encoding: "utf8" });
  return status === 0 ? parseInt(stdout.slice(0, 8), 16) % SHARES : 0;
}

/** Marks scenarios for every run. @param {Scenario[]} scenarios @returns {Scenario[]} */
export const always = (scenarios) => scenarios.map((scenario) => ({ ...scenario, always: true }));

/**
 * @param {Scenario[]} scenarios
 * @param {{ share?: number, pattern?: string }} choice A pattern for the names replaces the marks and the share.
 * @returns {Scenario[]}
 */
export function select(scenarios, { share, pattern }) {
  return scenarios.filter(({ name, always }, index) => (pattern ? new RegExp(pattern).test(name) : always || index % SHARES === share));
}
