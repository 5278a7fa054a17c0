// `cargo xtask trial instances`: scales and replaces the instances of an unedited application under load.
//
//   node tests/instances/trial.mjs [--language node|python] [--replacements 50] [--join-max 3000] [SCENARIO...]

import { mkdirSync, rmSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { check, failedChecks, seconds } from "../support/report.mjs";
import { Users } from "../k8s/users.mjs";
import { installed } from "../support/installed.mjs";
import { isolate } from "../support/machines.mjs";
import { newSecret, Platform } from "./platform.mjs";

const STOP_MAX_MS = 5_000;
const COMMANDS = { node: [process.execPath, "server.mjs"], python: [process.env.WORKER_PYTHON, "server.py"] };
const { values: options, positionals: names } = parseArgs({
  allowPositionals: true,
  options: {
    language: { type: "string", multiple: true, default: Object.keys(COMMANDS) },
    clients: { type: "string", default: "30" },
    replacements: { type: "string", default: "50" },
    "join-max": { type: "string", default: "3000" },
  },
});

/** @type {Record<string, { first: number, operate: (platform: Platform, users: Users) => Promise<void> }>} */
const SCENARIOS = {
  scale: {
    first: 1,
    async operate(platform) {
      await platform.add(1);
      await platform.add(4);
      await platform.healthy();
      await platform.remove(platform.instances.slice(0, 5));
    },
  },
  "blue-green": {
    first: 3,
    async operate(platform, users) {
      const blue = [...platform.instances];
      platform.env.VERSION = "2";
      await platform.add(3, { standby: true });
      await platform.healthy();
      check((await users.versions()).join() === "1", "no page came from the green version before the switch");
      await platform.remove(blue);
      check((await users.versions()).join() === "1,2", "pages come from the green version after it");
    },
  },
  "six-at-once": {
    first: 6,
    async operate(platform) {
      await platform.healthy();
      await platform.remove(platform.instances.slice(0, 3));
    },
  },
  rotation: {
    first: 3,
    async operate(platform) {
      const [old, next] = [platform.env.STARLING_SECRET, newSecret()];
      for (const secret of [`${old},${next}`, `${next},${old}`, next]) {
        platform.env.STARLING_SECRET = secret;
        await platform.roll();
      }
    },
  },
  replacements: { first: 3, operate: (platform) => platform.roll(Number(options.replacements)) },
};

/** @param {number[]} times */
function summary(times) {
  const sorted = times.toSorted((one, other) => one - other);
  return `median ${seconds(sorted[sorted.length >> 1])}, longest ${seconds(sorted.at(-1))} of ${sorted.length}`;
}

/** Runs a scenario, and returns whether it passed. @param {string} starling @param {string} name @param {string} language */
async function run(starling, name, language) {
  const logs = fileURLToPath(new URL(`../../target/instances/${name}-${language}`, import.meta.url));
  rmSync(logs, { recursive: true, force: true });
  mkdirSync(logs, { recursive: true });
  console.log(`\n=== ${name}, ${language}: logs in ${logs}`);
  const failedBefore = failedChecks();
  const platform = new Platform(starling, COMMANDS[language], logs);
  let users;
  try {
    await platform.add(SCENARIOS[name].first);
    users = new Users(await platform.openBalancer(), logs, Number(options.clients));
    await users.start();
    await SCENARIOS[name].operate(platform, users);
    await users.verify();
    check(users.reconnects > 0, "clients had to reconnect");
    const joinedInTime = Math.max(...platform.joins) <= Number(options["join-max"]);
    check(joinedInTime, `from the application's start to a ready member: ${summary(platform.joins)}`);
    check(Math.max(...platform.stops) <= STOP_MAX_MS, `from SIGTERM to the exit: ${summary(platform.stops)}`);
    await platform.healthy();
    console.log("ok: status ends healthy on every instance");
  } catch (error) {
    check(false, error.message);
  } finally {
    users?.stop();
    await platform.close();
  }
  return failedChecks() === failedBefore;
}

const unknown = names.find((name) => !Object.hasOwn(SCENARIOS, name));
if (unknown) throw new Error(`${unknown} is none of the scenarios ${Object.keys(SCENARIOS).join(", ")}`);
await isolate();
const starling = installed();
const totals = { passed: 0, failed: 0 };
for (const language of options.language) {
  for (const name of names.length > 0 ? names : Object.keys(SCENARIOS)) {
    totals[(await run(starling, name, language)) ? "passed" : "failed"] += 1;
  }
}
console.log(`\n${totals.passed} passed, ${totals.failed} failed`);
process.exit(totals.failed === 0 ? 0 : 1);
