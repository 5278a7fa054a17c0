// Measures how much longer a chat application takes to start under `starling start` than on its own. This is part of
// `cargo xtask trial reloads`, and needs an optimized build.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { test } from "node:test";
import { Application, chat } from "../start/harness.mjs";

const ROUNDS = 9;
const ADDED_MS_MAX = 1000;

/** @type {Record<string, (app: Application) => unknown>} */
const STARTS = {
  direct: (app) => (app.child = spawn("node", ["server.js"], { cwd: app.folder, stdio: "ignore" })),
  start: (app) => app.start(["--", "node", "server.js"]),
};

/**
 * The milliseconds from the command until the chat has served its page and sent an event to a client.
 * @param {(app: Application) => unknown} start
 * @returns {Promise<number>}
 */
async function timed(start) {
  const app = await Application.create();
  app.write("server.js", chat(0, app.port));
  const begun = performance.now();
  start(app);
  try {
    await app.until(async () => (await app.page().catch(String)) === "200 version 0");
    const { seen } = app.client({ transports: ["websocket"] });
    await app.until(() => seen.hello.length > 0);
    return Math.round(performance.now() - begun);
  } finally {
    await app.kill();
  }
}

test("starling start adds under a second to the application's start", async (t) => {
  const times = { direct: [], start: [] };
  // The two alternate, so that other load on the machine affects both.
  for (let round = 0; round < ROUNDS; round++) {
    for (const [name, start] of Object.entries(STARTS)) times[name].push(await timed(start));
  }
  const [direct, supervised] = Object.entries(times).map(([name, values]) => {
    const median = values.sort((a, b) => a - b)[(ROUNDS - 1) / 2];
    t.diagnostic(`${name}: median ${median} ms of ${ROUNDS} starts, from ${values[0]} to ${values.at(-1)} ms`);
    return median;
  });
  t.diagnostic(`start adds ${supervised - direct} ms, and takes ${(supervised / direct).toFixed(2)} times as long`);
  assert.ok(supervised - direct < ADDED_MS_MAX);
});
