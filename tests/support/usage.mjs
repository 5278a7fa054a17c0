// The memory and the CPU time of a running process, from Linux's /proc.

import { readFileSync, readdirSync } from "node:fs";

/** @type {(pid: number) => number} */
export const residentBytes = (pid) => 1024 * Number(readFileSync(`/proc/${pid}/status`, "utf8").match(/^VmRSS:\s+(\d+)/m)[1]);

/**
 * The CPU time of the threads that the process has now. The kernel counts it in nanoseconds.
 * @type {(pid: number) => number}
 */
export function cpuMs(pid) {
  const threadNs = (thread) => Number(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, "utf8").split(" ")[0]);
  return readdirSync(`/proc/${pid}/task`).reduce((sum, thread) => sum + threadNs(thread), 0) / 1e6;
}

/** The children of a process, each followed by its own. @type {(pid: number) => number[]} */
export function descendants(pid) {
  const lists = readdirSync(`/proc/${pid}/task`).map((thread) => readFileSync(`/proc/${pid}/task/${thread}/children`, "utf8"));
  return (lists.join(" ").match(/\d+/g) ?? []).map(Number).flatMap((child) => [child, ...descendants(child)]);
}
