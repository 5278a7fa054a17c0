// `cargo xtask trial storm`: restarts an application whose middleware looks each user up in a simulated database, on a
// stock server and under `starling start`. It prints the refused users, and when the first and the last one are back.
// It fails if a user is refused although `workers.connect_rate` fits the database.

import assert from "node:assert/strict";
import { fork } from "node:child_process";
import { once } from "node:events";
import { parseArgs } from "node:util";
import { Application } from "../tests/workers/start/harness.mjs";
import { serve } from "../tests/workers/traffic/service.mjs";

const option = (value) => ({ type: "string", default: String(value) });
const options = { users: option(2000), rate: option(500), "start-ms": option(2000), rounds: option(3), processes: option(8) };
const { values } = parseArgs({ options: { ...options, only: option("") } });
const [users, rate, startMs, rounds, processes] = Object.keys(options).map((name) => Number(values[name]));

/** The middleware. A query of the limited database fails if it would wait for more than a second. */
const DATABASES = {
  [`${rate} sign-ins a second`]: `(_, next) => {
    const wait = Math.max(0, freeAt - Date.now());
    if (wait > 1000) return setTimeout(next, 1000, new Error("the pool is full"));
    freeAt = Date.now() + wait + ${1000 / rate};
    setTimeout(next, wait + 20);
  }`,
  "Unlimited, 1 s for each": "(_, next) => setTimeout(next, 1000)",
};
const SERVERS = {
  Stock: { words: [] },
  "`start`": { words: ["start"] },
  [`\`start\`, \`connect_rate = ${rate}\``]: { words: ["start"], variables: { STARLING_WORKERS__CONNECT_RATE: rate } },
};

/** @param {import("node:child_process").ChildProcess} crowd */
const nextMessage = async (crowd) => (await once(crowd, "message", { signal: AbortSignal.timeout(180_000) }))[0];

/**
 * @param {string} middleware @param {{ words: string[] }} server
 * @returns {Promise<{ refused: number, first: number, last: number }>} the times are in seconds
 */
async function restart(middleware, server) {
  const code = `let freeAt = 0;
    if (fs.existsSync("restarted")) {
      io.use(${middleware});
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ${startMs});
    }`;
  const app = await Application.create();
  const crowds = [];
  try {
    await serve(app, code, server);
    while (crowds.length < processes) {
      const share = Math.floor((users + crowds.length) / processes);
      crowds.push(fork(new URL("storm_clients.mjs", import.meta.url), [app.url, String(share)]));
      await nextMessage(crowds.at(-1));
    }
    app.write("restarted", "");
    const [start, reports] = [Date.now(), Promise.all(crowds.map(nextMessage))];
    if (server.words.length > 0) {
      await app.deploy("restart");
    } else {
      app.child.kill();
      await app.exited;
      await serve(app, code, server);
    }
    const outcomes = await reports;
    const returns = outcomes.flatMap((it) => it.returns).map((time) => (time - start) / 1000);
    return { refused: outcomes.reduce((sum, it) => sum + it.refused, 0), first: Math.min(...returns), last: Math.max(...returns) };
  } finally {
    for (const crowd of crowds) crowd.kill();
    await app.kill();
  }
}

const databases = Object.entries(DATABASES).filter(([name]) => name.includes(values.only));
assert.ok(databases.length > 0, `the databases are ${Object.keys(DATABASES).join(" and ")}`);
console.log(`${users} users in ${processes} processes, a start of ${startMs} ms, one figure for each round\n`);
console.log("| Database | Server | Refused | First is back (s) | Last is back (s) |\n|---|---|---|---|---|");
let hasFailed = false;
for (const [database, middleware] of databases) {
  const rows = Object.entries(SERVERS).map(([name, server]) => ({ name, server, results: [] }));
  // The refusals depend on tenths of a second of the outage, so the servers alternate while the machine's speed drifts.
  for (let round = 0; round < rounds; round++) {
    for (const { server, results } of rows) results.push(await restart(middleware, server));
  }
  for (const { name, server, results } of rows) {
    const refused = results.map((it) => it.refused);
    const [first, last] = ["first", "last"].map((key) => results.map((it) => it[key].toFixed(1)).join(", "));
    console.log(`| ${database} | ${name} | ${refused.join(", ")} | ${first} | ${last} |`);
    hasFailed ||= "variables" in server && refused.some((count) => count > 0);
  }
}
process.exit(hasFailed ? 1 : 0);
