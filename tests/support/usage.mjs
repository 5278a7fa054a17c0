// The memory and the CPU time of a running process, from Linux's /proc.

import { readFileSync, readdirSync } from "node:fs";

/** @type {(pid: number) => number} */
export const residentBytes = (pid) => 1024 * Number(readFileSync(`/proc/${pid}/status`, "utf8").match(/^VmRSS:\s+(\d+)/m)[1]);

/** The latest CPU nanoseconds of each process's threads. @type {Map<number, Record<string, number>>} */
const threadTimes = new Map();

/** A file of each thread, by the thread's id. @type {(pid: number, file: string) => [string, string][]} */
const ofThreads = (pid, file) => readdirSync(`/proc/${pid}/task`).flatMap((thread) => {
  try {
    return [[thread, readFileSync(`/proc/${pid}/task/${thread}/${file}`, "utf8")]];
  } catch (error) {
    if (["ENOENT", "ESRCH"].includes(error.code)) return [];
    throw error;
  }
});

/**
 * The CPU time of a process's threads. A thread that has ended counts with its time at the last call that saw it.
 * @type {(pid: number) => number}
 */
export function cpuMs(pid) {
  const now = ofThreads(pid, "schedstat").map(([thread, text]) => [thread, parseInt(text)]);
  threadTimes.set(pid, { ...threadTimes.get(pid), ...Object.fromEntries(now) });
  return Object.values(threadTimes.get(pid)).reduce((sum, ns) => sum + ns, 0) / 1e6;
}

/** How often the running threads of a process have gone to sleep, or only those with a matching name. @type {(pid: number, name?: RegExp) => number} */
export const wakeUps = (pid, name = /^/) => ofThreads(pid, "status")
  .map(([, text]) => text.match(/^Name:\s+([^\n]*).*^voluntary_ctxt_switches:\s+(\d+)/ms))
  .reduce((sum, [, thread, count]) => sum + (name.test(thread) ? Number(count) : 0), 0);

/** The children of a process, each followed by its own. @type {(pid: number) => number[]} */
export function descendants(pid) {
  const lists = ofThreads(pid, "children").map(([, text]) => text);
  return (lists.join(" ").match(/\d+/g) ?? []).map(Number).flatMap((child) => [child, ...descendants(child)]);
}
