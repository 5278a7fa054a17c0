// Runs the load generator where it is expected to report a problem.

import { execFile } from "node:child_process";
import { promisify } from "node:util";

/** The exit code and all output of a `broadcast` run against `target`. */
export async function failedLoadtest(/** @type {string} */ target, /** @type {string[]} */ args) {
  const run = promisify(execFile)(process.env.LOADTEST_BIN, ["run", "broadcast", "--target", target, ...args]);
  const { code = 0, stdout, stderr } = await run.catch((error) => error);
  return { code, output: stderr + stdout };
}
