// Notifies the supervisor when this process's inspector is open, because a pause at a breakpoint looks like a hang.

import { sleep } from "../timers.js";
import type { Requests } from "./requests.js";

/** SIGUSR1 and `inspector.open` open it later, and Node.js has no event for that. */
const POLL_MS = 500;

export async function reportInspector(requests: Requests): Promise<void> {
  if (!process.features.inspector) return;
  const { url } = await import("node:inspector");
  while (!url()) await sleep(POLL_MS, undefined, { ref: false });
  await requests.inspector();
}
