// One trial: an application on one site goes through each fault, with new users for each. It is a process of its own, so that
// its exit ends all its servers and clients. It gets a `Trial` as its argument, and sends an `Outcome` for each fault.

import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { pause } from "../support/wait.mjs";
import { PROCESS_MS } from "./sites/program.mjs";

/**
 * @typedef {"deploy" | "kill" | "restart"} Fault
 * @typedef {"default" | "recover" | "resume"} Level
 *
 * @typedef {object} Trial
 * @property {string} application
 * @property {"stock" | "start" | "line"} mode
 * @property {Level} [level]
 * @property {Fault[]} faults
 * @property {number} patience How long a user waits for one result, in milliseconds.
 * @property {string} dir
 * @property {string} secret
 *
 * @typedef {object} Site
 * @property {string} url
 * @property {Record<Fault, () => Promise<void>>} faults Each resolves when the application serves again.
 * @property {import("./sites/admin.mjs").Admin} [admin]
 * @typedef {(trial: Trial) => Promise<Site>} StartSite
 *
 * @typedef {object} Outcome
 * @property {Fault} fault
 * @property {number} passed How many checks passed after the fault. They stop at the first that fails.
 * @property {string} [failure] That check, and what the users saw.
 * @property {number} connections
 * @property {number} reconnected How many of the connections were replaced.
 * @property {number} recovered How many sessions the node recovered.
 */

const SITES = { stock: "stock", start: "supervised", line: "line" };
const ACT_EVERY_MS = 100;
const RETRY_MS = 50;

/** @type {Trial} */
const trial = JSON.parse(process.argv[2]);

/** @type {import("./users/common.mjs").Eventually} */
async function eventually(assertion) {
  const end = performance.now() + trial.patience;
  for (;;) {
    try {
      return await assertion();
    } catch (error) {
      if (performance.now() > end) throw error;
    }
    await pause(RETRY_MS);
  }
}

function within(ms, promise) {
  return Promise.race([promise, pause(ms).then(() => Promise.reject(new Error(`no result within ${ms / 1000} s`)))]);
}

/** Runs checks until one fails. */
async function check(/** @type {Record<string, () => unknown>} */ checks) {
  let passed = 0;
  for (const [name, run] of Object.entries(checks)) {
    try {
      // The margin lets `eventually` report what it saw.
      await within(2 * trial.patience, run());
    } catch (error) {
      console.error(`"${name}" failed:`, error);
      return { passed, failure: `not "${name}": ${error.message.replace(/\s+/g, " ").trim().slice(0, 120)}` };
    }
    passed += 1;
  }
  return { passed };
}

/** @returns {Promise<Outcome>} */
async function undergo(/** @type {Site} */ site, /** @type {import("./users/common.mjs").Open} */ open, /** @type {Fault} */ fault) {
  const users = await within(PROCESS_MS, open({ url: site.url, eventually }));
  const { connections } = users;
  const allConnected = () => {
    if (!connections.every(({ connected }) => connected)) throw new Error("a client is not connected");
  };
  const before = await check({ "the clients connect": () => eventually(allConnected), ...users.checks });
  if (before.failure) throw new Error(`before the ${fault}: ${before.failure}`);

  const [connects, recovered] = [connections.map(({ connects }) => connects), (await site.admin?.recovered()) ?? 0];
  const reconnected = () => connections.filter((connection, index) => connection.connects > connects[index]).length;
  const mayStay = trial.level === "resume" && fault !== "restart";
  async function settled() {
    if (site.admin && !(await site.admin.isSettled())) throw new Error("the node has not moved them");
    if (!mayStay && reconnected() < connections.length) throw new Error(`${reconnected()} of ${connections.length} have reconnected`);
    allConnected();
  }
  const acting = users.act && setInterval(users.act, ACT_EVERY_MS);
  console.log(`${new Date().toISOString()} ${fault}`);
  await site.faults[fault]();
  const result = await check({
    "the clients are connected again": () => eventually(settled).finally(() => clearInterval(acting)),
    ...users.checks,
  });
  const total = (await site.admin?.recovered()) ?? 0;
  const counts = { connections: connections.length, reconnected: reconnected(), recovered: fault === "restart" ? total : total - recovered };
  await users.close();
  return { fault, ...result, ...counts };
}

// In a browser, an error in a client library does not end the page either.
for (const event of ["uncaughtException", "unhandledRejection"]) process.on(event, (error) => console.error("in a client:", error));
for (const event of ["SIGINT", "SIGTERM", "disconnect"]) process.on(event, () => process.exit(1));

const send = (message) => new Promise((sent) => process.send(message, sent));
try {
  mkdirSync(join(trial.dir, "data"));
  const { open } = await import(`./${trial.application}/users.mjs`);
  const site = await (await import(`./sites/${SITES[trial.mode]}.mjs`)).start(trial);
  for (const fault of trial.faults) await send({ outcome: await undergo(site, open, fault) });
} catch (error) {
  console.error(error);
  await send({ error: error.message });
}
process.exit();
