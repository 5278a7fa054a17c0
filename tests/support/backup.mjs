// Runs `starling history`.

import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { starling } from "./cluster.mjs";

/** Resolves to the command's summary, and has its process as `child`. Rejects with `code` and `stderr`. */
export function history(...args) {
  const running = promisify(execFile)(starling(), ["history", ...args, "--json"]);
  return Object.assign(running.then(({ stdout }) => JSON.parse(stdout)), { child: running.child });
}

export const backup = (node, file) => history("backup", file, "--admin", node.admin);
export const restore = (node, file) => history("restore", file, "--admin", node.admin);
