// `cargo xtask trial instances`: scales and replaces the instances of an unedited application under load.
//
//   node tests/instances/trial.mjs [--language node|python] [--replacements 50] [--join-max 3000] [SCENARIO...]

import { mkdirSync, rmSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { underLoad } from "../support/load/recovering.mjs";
import { isolate } from "../support/machines.mjs";
import { check, failedChecks, seconds } from "../support/report.mjs";
import { HANDSHAKE, LANGUAGES, newSecret, script, Service } from "../support/service/service.mjs";

/** @typedef {import("../support/service/instance.mjs").Instance} Instance */

const STOP_MAX_MS = 5_000;
const RELEASE = {
  cwd: fileURLToPath(new URL(".", import.meta.url)),
  flags: ["--recover"],
  env: { STARLING_SERVER__HEALTH_PATH: "/healthz" },
  readyPath: "/healthz",
};
const { values: options, positionals: names } = parseArgs({
  allowPositionals: true,
  options: {
    language: { type: "string", multiple: true, default: LANGUAGES },
    clients: { type: "string", default: "30" },
    replacements: { type: "string", default: "50" },
    "join-max": { type: "string", default: "3000" },
  },
});

/** A service that checks and times each start and stop. */
class CheckedService extends Service {
  /** @type {number[]} for each instance, the milliseconds from its application's start until it was ready */
  joins = [];
  /** @type {number[]} for each instance, the milliseconds from SIGTERM to its exit */
  stops = [];

  /** Waits until an instance is ready. In a service that already has visitors, it must then have joined. @param {Instance} instance */
  async joined(instance) {
    const { readyAt, program, url } = await instance.ready();
    this.joins.push(readyAt - Number(/application started at (\d+)/.exec(program.output)[1]));
    if (!this.balancer) return;
    const { stdout, output } = await instance.command(["status", "--json"]);
    const alive = JSON.parse(stdout || "{}").cluster?.members.filter(({ state }) => state === "alive") ?? [];
    if (alive.length < 2) throw new Error(`${url} is ready but has not joined: ${output}`);
  }

  /** @param {Instance} instance */
  async admit(instance) {
    await Promise.all([this.joined(instance), super.admit(instance)]);
    return instance;
  }

  /** @param {Instance} instance */
  async stop(instance) {
    // A client that never polls again must not delay the stop.
    await (await fetch(instance.url + HANDSHAKE)).text();
    const code = await super.stop(instance);
    if (code !== 0) throw new Error(`${instance.url} exited with ${code}`);
    this.stops.push(instance.stopMs);
    return code;
  }

  /** Sends all visitors to the other instances, and stops the oldest ones at once. @param {number} count */
  async stopOldest(count) {
    await this.switchTo(this.instances.slice(count));
    await Promise.all(this.instances.slice(0, count).map((instance) => this.stop(instance)));
  }
}

/** @type {Record<string, { first: number, operate: (service: CheckedService, load: import("../support/load/load.mjs").Load) => Promise<void> }>} */
const SCENARIOS = {
  scale: {
    first: 1,
    async operate(service) {
      await service.add();
      await service.addMany(4);
      await service.healthy();
      await service.stopOldest(5);
    },
  },
  "blue-green": {
    first: 3,
    async operate(service, { pages }) {
      const green = await service.spawnMany(3, { env: { VERSION: "2" } });
      await Promise.all(green.map((instance) => service.joined(instance)));
      await service.healthy();
      check((await pages.versions()).join() === "1", "no page came from the green version before the switch");
      await service.stopOldest(3);
      check((await pages.versions()).join() === "1,2", "pages come from the green version after it");
    },
  },
  "six-at-once": {
    first: 6,
    async operate(service) {
      await service.healthy();
      await service.stopOldest(3);
    },
  },
  rotation: {
    first: 3,
    async operate(service) {
      const [old, next] = [service.cluster.STARLING_SECRET, newSecret()];
      for (const STARLING_SECRET of [`${old},${next}`, `${next},${old}`, next]) await service.roll({ env: { STARLING_SECRET } });
    },
  },
  replacements: {
    first: 3,
    async operate(service) {
      for (let done = 0; done < Number(options.replacements); done += 1) await service.replace(service.instances[0]);
    },
  },
};

/** @param {number[]} times */
function summary(times) {
  const sorted = times.toSorted((one, other) => one - other);
  return `median ${seconds(sorted[sorted.length >> 1])}, longest ${seconds(sorted.at(-1))} of ${sorted.length}`;
}

/** Runs a scenario, and returns whether it passed. @param {string} name @param {string} language */
async function run(name, language) {
  const logs = fileURLToPath(new URL(`../../target/instances/${name}-${language}`, import.meta.url));
  rmSync(logs, { recursive: true, force: true });
  mkdirSync(logs, { recursive: true });
  console.log(`\n=== ${name}, ${language}: logs in ${logs}`);
  const failedBefore = failedChecks();
  const service = new CheckedService({ ...RELEASE, command: script(language, "server") }, { logs });
  try {
    await service.addMany(SCENARIOS[name].first);
    await service.startBalancer();
    await underLoad({ url: service.url, users: Number(options.clients), logs }, (load) => {
      service.drain = () => load.pages.drain();
      return SCENARIOS[name].operate(service, load);
    });
    const joinedInTime = Math.max(...service.joins) <= Number(options["join-max"]);
    check(joinedInTime, `from the application's start to a ready member: ${summary(service.joins)}`);
    check(Math.max(...service.stops) <= STOP_MAX_MS, `from SIGTERM to the exit: ${summary(service.stops)}`);
    await service.healthy();
    console.log("ok: status ends healthy on every instance");
  } catch (error) {
    check(false, error.message);
  } finally {
    await service.close();
  }
  return failedChecks() === failedBefore;
}

const unknown = names.find((name) => !Object.hasOwn(SCENARIOS, name));
if (unknown) throw new Error(`${unknown} is none of the scenarios ${Object.keys(SCENARIOS).join(", ")}`);
await isolate();
const totals = { passed: 0, failed: 0 };
for (const language of options.language) {
  for (const name of names.length > 0 ? names : Object.keys(SCENARIOS)) {
    totals[(await run(name, language)) ? "passed" : "failed"] += 1;
  }
}
console.log(`\n${totals.passed} passed, ${totals.failed} failed`);
process.exit(totals.failed === 0 ? 0 : 1);
