// Drives the deployments of one application with its journey: the warm-up, the CPU time, and the delays.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { pause } from "../../tests/support/wait.mjs";
import { median } from "../statistics.mjs";
import { copyOf } from "./catalog.mjs";
import { INSTANCES } from "./deployment.mjs";
import { failures, Generator } from "./generator.mjs";
import { alternate, printTable, ratio, spread } from "./rounds.mjs";

/**
 * @typedef {import("./catalog.mjs").Application} Application
 * @typedef {import("./deployment.mjs").Deployment} Deployment
 * @typedef {{rounds: number, scale: number}} Size `scale` multiplies the users and the messages of the warm-up.
 */

/** The pause of every journey. A hold lasts for its mean, so that each user sends about one message. */
const [THINK, HOLD] = ['"1s..3s"', "hold 2s"];
/** A header that differs for each simulated user, because nginx hashes it for sticky sessions. */
const BROWSER = '{ User-Agent = "Mozilla/5.0 (user {user})" }';
const IDLE_MS = 2000;
const WARM_UP = { users: 30, think: '"30ms"', holdsMax: 200 };
const P99_MS = 100;
/** The users rise by this factor, from those of the busy load. */
const GROWTH = 1.25;
/** The most users of a run: `loadtest` reserves up to four local ports for each, and Linux has 28,232 by default. */
const USERS_MAX = 6900;

/**
 * Rounds a number of users up to a multiple of ten, which fills whole groups in every journey (`group` is 2 or 5).
 * @type {(users: number) => number}
 */
const inGroups = (users) => 10 * Math.ceil(users / 10);

/**
 * The `loadtest` arguments that run an application's journey with users who connect like browsers.
 * @param {Application} application
 */
function journeyOf(application, think = THINK) {
  const file = join(copyOf(application), "journey.toml");
  writeFileSync(file, readFileSync(file, "utf8").replace(THINK, think).replace(/connect = ".*?"/, `$&, headers = ${BROWSER}`));
  return [file, "--transport=upgrade"];
}

/** A plan with a ramp to each number of users, and these holds after it. @param {number[]} levels @param {number} holds */
function planOf(levels, holds, hold = HOLD) {
  const ramp = (/** @type {number} */ from, /** @type {number} */ to) => `${from}..${to}@${2 * (to - from) + 1}ms`;
  return `--plan=${levels.flatMap((users, at) => [ramp(levels[at - 1] ?? 0, users), ...Array(holds).fill(hold)]).join()}`;
}

/** Sends the journey's messages with shorter pauses. @param {Deployment[]} sides @param {Application} application @param {Size} size */
export async function warmUp(sides, application, { scale }) {
  const journey = journeyOf(application, WARM_UP.think);
  for (const side of sides) {
    const generator = new Generator(side.targets, [...journey, planOf([inGroups(scale * WARM_UP.users)], WARM_UP.holdsMax, "hold 1s")]);
    await generator.advance();
    for (let sent = 0; sent < scale * INSTANCES * application.warmUp; ) {
      const { rate } = await generator.advance();
      assert.ok(rate > 0, `the users of ${side.title} send nothing`);
      sent += rate;
    }
    await generator.finish();
  }
}

/** Prints the CPU time of idle servers, and what a message adds to it. @param {Deployment[]} sides @param {Application} application @param {Size} size */
export async function compareCosts(sides, application, { rounds, scale }) {
  const levels = [application.sparse, application.busy].map((users) => inGroups(scale * users));
  const generators = new Map(sides.map((side) => [side, new Generator(side.targets, [...journeyOf(application), planOf(levels, rounds)])]));
  const advance = (/** @type {number} */ times) => alternate(sides, times, (side) => side.measure(() => generators.get(side).advance()));
  await advance(1);
  const sparse = await advance(rounds);
  const rests = await Promise.all(sides.map(async (side) => (await alternate([side], rounds, () => side.measure(() => pause(IDLE_MS))))[0]));
  await advance(1);
  const busy = await advance(rounds);
  const holds = await Promise.all(sides.map((side) => generators.get(side).finish()));
  assert.deepEqual(holds.flat().flatMap(failures), []);

  /** @type {(at: number, role: string) => number} */
  const idle = (at, role) => median(rests[at].map((rest) => rest[role] / rest.seconds));
  const cellsOf = (/** @type {number} */ at) => [sparse, busy].flatMap((slices, level) => {
    /** @type {(side: number, role: string) => number[]} */
    const costs = (side, role) => slices[side].map((slice, round) => (slice[role] - idle(side, role) * slice.seconds) / holds[side][level * rounds + round].sent);
    return [...["total", "application", "node"].map((role) => median(costs(at, role)).toFixed(2)), ratio(costs(at, "total"), costs(0, "total"))];
  });
  const columns = levels.flatMap((users) => [`${users} users: ms per message`, "application", "nodes", "ratio"]);
  printTable([application.title, "idle ms/s", ...columns], sides.map(({ title }, at) => [title, idle(at, "total").toFixed(1), ...cellsOf(at)]));
}

/**
 * Prints the p99 of the delay at rising numbers of users. A side leaves at the first number at which half of its rounds fail.
 * @param {Deployment[]} sides @param {Application} application @param {Size} size @param {number[]} [levels]
 */
export async function compareUsers(sides, application, { rounds, scale }, levels = risingUsers(scale * application.busy)) {
  const words = [...journeyOf(application), planOf(levels, rounds), `--expect=deliver.p99<${P99_MS}ms`];
  const runs = sides.map(({ title, targets }) => ({ title, generator: new Generator(targets, words), most: 0, holds: undefined }));
  for (const users of levels) {
    const remaining = runs.filter(({ holds }) => !holds);
    for (const { generator } of remaining) await generator.advance();
    const results = await alternate(remaining, rounds, ({ generator }) => generator.advance());
    for (const [at, run] of remaining.entries()) {
      if (results[at].filter(({ passed }) => passed).length > rounds / 2) run.most = users;
      if (run.most !== users || users === levels.at(-1)) run.holds = await run.generator.finish();
    }
  }
  const reached = levels.slice(0, Math.max(...runs.map(({ holds }) => holds.length / rounds)));
  const rows = runs.map(({ title, most, holds }) => [title, most, ...reached.map((users) => delays(holds.filter(({ members }) => members === users)))]);
  printTable([application.title, "most users", ...reached.map((users) => `p99 ms at ${users}`)], rows);
}

/** @param {number} first */
function risingUsers(first) {
  const levels = [inGroups(first)];
  while (levels.at(-1) * GROWTH <= USERS_MAX) levels.push(inGroups(levels.at(-1) * GROWTH));
  return levels;
}

/** @param {import("./generator.mjs").Step[]} holds */
function delays(holds) {
  if (holds.length === 0) return "–";
  const faults = new Set(holds.flatMap(({ checks }) => checks.filter((it) => !it.passed && !it.about_time).map((it) => `, not \`${it.expectation}\``)));
  const isLate = holds.some(({ generator }) => generator.invalid.length > 0);
  return [spread(holds.map(({ latency }) => latency.deliver.p99_ms), 0), isLate ? " †" : "", ...faults].join("");
}
