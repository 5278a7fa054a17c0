// Runs the load generator and answers its report.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { promisify } from "node:util";

// A shared machine may be too slow to send on time; the run then calls itself invalid, and still counts what arrived.
const ENDS = [0, 98];

/** The report of `loadtest COMMAND ARGUMENTS` against these servers; `target` repeats for each. */
export async function loadtest(command, targets, args) {
  const all = [...command.split(" "), ...targets.flatMap((url) => ["--target", url]), ...args, "--json", "-"];
  const run = promisify(execFile)(process.env.LOADTEST_BIN, all, { maxBuffer: 64 << 20 });
  const { code, stdout, stderr } = await run.then((out) => ({ ...out, code: 0 }), (error) => error);
  assert.ok(ENDS.includes(code), `exit ${code}\n${stderr}`);
  return JSON.parse(stdout);
}
