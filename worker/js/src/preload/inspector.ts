// Notifies the supervisor when this process's inspector is open, because a pause at a breakpoint looks like a hang.

import { onTick } from "../link/ticks.js";
import type { Requests } from "./requests.js";

export async function reportInspector(requests: Requests): Promise<void> {
  const url = await readerOfAddress();
  if (!url) return;
  if (!url()) {
    // SIGUSR1 and `inspector.open` open it later, and Node.js has no event for that.
    let stopTicks!: () => void;
    await new Promise<void>((opened) => (stopTicks = onTick(() => url() && opened())));
    stopTicks();
  }
  await requests.inspector();
}

/** Returns `inspector.url`, or undefined if the runtime has no inspector or denies access to it. */
async function readerOfAddress(): Promise<(() => string | undefined) | undefined> {
  try {
    const { url } = await import("node:inspector");
    url();
    return url;
  } catch {
    return undefined;
  }
}
