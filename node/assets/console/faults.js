// The application's crashes, uncaught exceptions and events without a handler, from the trace.

/** @import { Entry } from "./replies" */
import { get } from "./api.js";
import { byId, element, update } from "./dom.js";
import { clock } from "./format.js";

const LISTED = 3;
/** For how long each kind of entry keeps the verdict at "Degraded". */
const PROBLEM_FOR = { crash: "5m", exception: "1m" };

/**
 * The last entry with each text, newest first.
 * @param {Entry[]} entries
 */
const latestDistinct = (entries) => [...new Map(entries.map((entry) => [entry.text, entry])).values()].sort((a, b) => b.time - a.time);

/** Resolves to one sentence for each recent crash or exception. */
export async function loadProblems() {
  const replies = await Promise.all(Object.entries(PROBLEM_FOR).map(([kind, since]) => get("trace", { kind, since })));
  return replies.flatMap(({ entries }) => {
    const distinct = latestDistinct(entries);
    const sentences = distinct.slice(0, LISTED).map(({ time, text }) => `At ${clock(time)}: ${text}.`);
    return distinct.length > LISTED ? [...sentences, `The trace has at least ${distinct.length - LISTED} more of these.`] : sentences;
  });
}

/** @param {Entry[]} entries They also name the events that the table has only under `(other)`. */
export function showUnhandled(entries) {
  const latest = latestDistinct(entries).slice(0, LISTED);
  update(byId("unhandled"), latest.map(({ time, text }) => element("li", "", element("span", "quiet", clock(time)), text)));
}
