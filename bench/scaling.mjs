// `cargo xtask trial scaling`: three overloaded replicas become six, on stock servers with Redis and under
// `starling start`. docs/benchmarks.md defines the results. The part `even` checks that an even load moves no client.
// It needs root for its test machines, and the variables STARLING_BIN and WORKER_PYTHON.

import assert from "node:assert/strict";
import { parseArgs } from "node:util";
import { isolate } from "../tests/support/machines.mjs";
import { pause } from "../tests/support/wait.mjs";
import { startReplicas, Users } from "../tests/workers/scaling/replicas.mjs";

const SIDES = {
  stock: { title: "Stock with Redis", mode: "stock" },
  start: { title: "`start`" },
  balance: { title: "`start --balance`", flags: ["--balance"] },
  recover: { title: "`start --balance --recover`", flags: ["--balance", "--recover"] },
};
const DEFAULTS = { parts: "scale-out,even", languages: "node,python", sides: Object.keys(SIDES).join(), minutes: "10" };
const { values } = parseArgs({ options: Object.fromEntries(Object.entries(DEFAULTS).map(([name, value]) => [name, { type: "string", default: value }])) });
const [parts, languages, sides] = [values.parts, values.languages, values.sides].map((list) => list.split(","));
assert.ok(sides.every((side) => Object.hasOwn(SIDES, side)), `the sides are ${DEFAULTS.sides}`);

const REPLICAS = 3;
/** The users of one replica at 1.3 times its capacity, and at 0.65 times. */
const USERS = { overload: 40, even: 20 };
const OVERLOAD_MS = 20_000;
/**
 * The two stages in which ack latency improves after replicas are added. A stage counts as reached once its condition
 * has held for `HOLD_MS`. Its time is the start of that period.
 */
const STATES = {
  recovered: (/** @type {Users} */ users) => users.shareBelow(2000) >= 0.95,
  fast: (/** @type {Users} */ users) => STATES.recovered(users) && users.slowestMedianMs < 200,
};
const [HOLD_MS, SAMPLE_MS, LIMIT_MS] = [8000, 250, 240_000];
/**
 * How long to wait for the stage `fast` of `STATES` after the stage `recovered`. With unevenly spread users, `fast` may
 * never be reached.
 */
const FAST_LIMIT_MS = 30_000;

/** @typedef {{ recovered: number, fast: number, failures: number, moved: number, missed: number }} Result the times are in seconds */

/**
 * Watches the ack latency, and returns the milliseconds from `start` to each stage of `STATES`, or infinity for a stage
 * that is not reached.
 * @param {Users} users @param {number} start
 */
async function follow(users, start) {
  const since = { recovered: Infinity, fast: Infinity };
  for (let now = 0; now < Math.min(LIMIT_MS, since.recovered + FAST_LIMIT_MS) && now < Math.max(since.recovered, since.fast) + HOLD_MS; ) {
    await pause(SAMPLE_MS);
    now = performance.now() - start;
    for (const [name, holds] of Object.entries(STATES)) {
      if (now >= since[name] + HOLD_MS) continue;
      since[name] = holds(users) ? Math.min(since[name], now) : Infinity;
    }
  }
  return since;
}

/** @param {string} language @param {keyof SIDES} side @returns {Promise<Result>} */
async function scaleOut(language, side) {
  const { title, ...release } = SIDES[side];
  const service = await startReplicas(language, REPLICAS, release);
  try {
    const users = new Users(service);
    await users.fill(USERS.overload, { isSticky: side === "stock" });
    users.keepBusy();
    await pause(OVERLOAD_MS);
    const start = performance.now();
    await service.addMany(REPLICAS);
    const ready = performance.now() - start;
    const { recovered, fast } = await follow(users, start);
    const [failures, missed, disconnects] = [users.total("failures"), users.total("missed"), users.total("disconnects")];
    const moved = users.all.filter((user) => user.disconnects > 0).length;
    const times = [ready, recovered, fast].map((ms) => (Number.isFinite(ms) ? (ms / 1000).toFixed(0) : "never"));
    console.log(`| ${[language, title, ...times, failures, moved, disconnects, missed, users.spread.join(", ")].join(" | ")} |`);
    return { recovered: recovered / 1000, fast: fast / 1000, failures, moved, missed };
  } finally {
    await service.close();
  }
}

/** The goals that the results miss. @param {Partial<Record<keyof SIDES, Result>>} results */
function missedGoals({ stock, start, balance, recover }) {
  const goals = [[start && "without the flag, acks recover within half the time of stock", start?.recovered <= Math.min((stock?.recovered ?? Infinity) / 2, LIMIT_MS / 1000)]];
  for (const result of [balance, recover].filter(Boolean)) {
    goals.push(["with the flag, acks are fast within 30 s and sooner than on stock", result.fast <= 30 && result.fast < (stock?.fast ?? Infinity)]);
    goals.push(["with the flag, no handshake fails", result.failures === 0]);
  }
  goals.push([recover && "with --recover, no event is missed", recover?.missed === 0]);
  return goals.filter(([goal, isMet]) => goal && !isMet).map(([goal]) => goal);
}

/** Runs an even load under `--balance`, and returns the number of client disconnects. @param {string} language */
async function evenLoad(language) {
  const service = await startReplicas(language, REPLICAS, { flags: ["--balance"] });
  try {
    const users = new Users(service);
    await users.fill(USERS.even);
    users.keepBusy();
    await pause(Number(values.minutes) * 60_000);
    const disconnects = users.total("disconnects");
    console.log(`${language}: ${disconnects} disconnects in ${values.minutes} minutes of even load, with ${users.spread.join(", ")} users`);
    return disconnects;
  } finally {
    await service.close();
  }
}

await isolate();
const problems = [];
if (parts.includes("scale-out")) {
  console.log(`${REPLICAS * USERS.overload} users, of whom ${(REPLICAS * USERS.overload) / 2} have to move\n`);
  console.log("| Language | Server | Ready (s) | Recovered (s) | Fast (s) | Failed handshakes | Users moved | Disconnects | Missed events | Users at the end |");
  console.log(`${"|---".repeat(10)}|`);
  for (const language of languages) {
    const results = {};
    for (const side of sides) results[side] = await scaleOut(language, side);
    problems.push(...missedGoals(results).map((goal) => `${language}: ${goal}`));
  }
}
if (parts.includes("even") && (await Promise.all(languages.map(evenLoad))).some(Boolean)) problems.push("an even load moves nobody");
for (const problem of problems) console.log(`MISSED ${problem}`);
process.exit(problems.length > 0 ? 1 : 0);
