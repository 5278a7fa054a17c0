// The latest events without a handler, from the trace.

/** @import { Entry } from "./replies" */
import { byId, element, update } from "./dom.js";
import { clock } from "./format.js";

const LISTED = 3;

/**
 * The last entry with each text, newest first.
 * @param {Entry[]} entries
 */
const latestDistinct = (entries) => [...new Map(entries.map((entry) => [entry.text, entry])).values()].sort((a, b) => b.time - a.time);

/** @param {Entry[]} entries They also name the events that the table has only under `(other)`. */
export function showUnhandled(entries) {
  const latest = latestDistinct(entries).slice(0, LISTED);
  update(byId("unhandled"), latest.map(({ time, text }) => element("li", "", element("span", "quiet", clock(time)), text)));
}
