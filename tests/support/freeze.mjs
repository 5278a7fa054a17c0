// Pauses a process for a test.

import { readFileSync, readdirSync } from "node:fs";

/**
 * Sends SIGSTOP and returns once every thread of the process has stopped. The signal is asynchronous, so the process
 * could otherwise still serve the test's next request.
 */
export function freeze(pid) {
  process.kill(pid, "SIGSTOP");
  const isStopped = (thread) => {
    try {
      return /\) [TZ] /.test(readFileSync(`/proc/${pid}/task/${thread}/stat`, "utf8"));
    } catch (error) {
      if (error.code === "ENOENT" || error.code === "ESRCH") return true;
      throw error;
    }
  };
  const deadline = performance.now() + 10_000;
  while (!readdirSync(`/proc/${pid}/task`).every(isStopped)) {
    if (performance.now() > deadline) throw new Error(`process ${pid} did not stop`);
  }
}
