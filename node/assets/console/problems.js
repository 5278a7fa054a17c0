// Summarizes the cluster's health and problems as the node reports them. The console adds no checks of its own.

/** @import { Problem, Replies } from "./replies" */
import { clock } from "./format.js";

/** @param {Problem} problem */
function describe({ severity, text, time }) {
  return `${severity === "failure" ? "Failure" : "Warning"}${time === undefined ? "" : ` at ${clock(time)}`}: ${text}.`;
}

/**
 * @param {Replies["status"]} status
 * @returns {{ verdict: string, tone: string, sentences: string[] }}
 */
export function summarize({ healthy, problems }) {
  const sentences = problems.map(describe);
  if (!healthy) return { verdict: "Degraded", tone: "warn", sentences };
  if (problems.length === 0) return { verdict: "Healthy", tone: "good", sentences };
  return { verdict: `Healthy, ${problems.length} ${problems.length === 1 ? "warning" : "warnings"}`, tone: "warn", sentences };
}
