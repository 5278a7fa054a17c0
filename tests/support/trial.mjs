// A trial of a script that is a command of its own, and no test: a failure is a line and the exit code.

import { closeAll } from "./client.mjs";

/** Runs `trial` with the cluster, and leaves no client and no node, however it ends. */
export async function tryOn(cluster, trial) {
  try {
    await trial(cluster);
  } catch (error) {
    console.error(`FAILED: ${error.message}`);
    process.exitCode = 1;
  } finally {
    closeAll();
    await cluster.stop();
  }
}
