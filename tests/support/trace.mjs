// Reads a cluster's trace, afterwards and live.

import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { starling } from "./cluster.mjs";
import { until } from "./wait.mjs";

const WAIT_MS = 30_000;

/** Waits for an entry with these fields. Resolves to the whole response. */
export async function traced(node, query, fields) {
  let report;
  const read = async () => (report = await (await node.ask(`/api/trace?${new URLSearchParams(query)}`)).json());
  await until(async () => (await read()).entries.some(has(fields)), WAIT_MS, () => JSON.stringify([fields, report]));
  return report;
}

export const has = (fields) => (entry) => Object.entries(fields).every(([name, value]) => entry[name] === value);

/** Runs `starling trace --follow` until the end of the test. */
export async function follow(t, node, ...flags) {
  const words = ["trace", "--follow", "--json", "--admin", node.admin, ...flags];
  const [child, entries] = [spawn(starling(), words, { stdio: ["ignore", "pipe", "inherit"] }), []];
  t.after(() => child.kill("SIGKILL"));
  createInterface(child.stdout).on("line", (line) => entries.push(JSON.parse(line)));
  const shows = async (fields) => {
    await until(() => entries.some(has(fields)), WAIT_MS, () => JSON.stringify([fields, entries.slice(-20)]));
    return entries.find(has(fields));
  };
  await shows({ kind: "notice" });
  return { entries, shows };
}
