// Identifies this worker's machine, so that the nodes end its links as soon as the node on that machine is down.

import { readFileSync } from "node:fs";

/** The same in all containers of a machine. Only Linux has one. */
export function bootId(): string | undefined {
  try {
    return readFileSync("/proc/sys/kernel/random/boot_id", "utf8").trim();
  } catch {
    return undefined;
  }
}
