// The search for connections: by a name, around a time, or both. The URL's fragment holds it, so that users can share
// it as a link.

import { get } from "./api.js";
import { byId, control } from "./dom.js";
import { clock } from "./format.js";

/** The seconds that a search by time can cover in each direction. */
const WITHIN = [10, 60, 300];
const DEFAULT_WITHIN = 300;
/** A typed time may be this far in the future and still mean today, because the browser's clock can be behind. */
const AHEAD_MS = DEFAULT_WITHIN * 1000;
/** A time of day at the end of the text, as in "14:05" or "ann 2:05 pm". */
const ENDS_WITH_TIME = /^(?:(.*?)\s+)?(\d{1,2}:[0-5]\d(?::[0-5]\d)?(?:\s*[ap]m)?)$/i;

/** @typedef {{ search: string, at?: number, within: number }} Search `at` is in Unix milliseconds, and `within` in seconds. */

export const route = () => new URLSearchParams(location.hash.slice(1));

/** @returns {Search} */
export function currentSearch() {
  const [at, within] = [Number(route().get("at")), Number(route().get("within"))];
  const isTime = at > 0 && new Date(at).getFullYear() < 9999;
  return { search: route().get("search") ?? "", at: isTime ? at : undefined, within: WITHIN.includes(within) ? within : DEFAULT_WITHIN };
}

/**
 * The URL fragment for a search.
 * @param {Search} wanted
 * @param {string} [connection] The connection whose timeline is open.
 */
export function fragment({ search, at, within }, connection) {
  return `#${new URLSearchParams({ search, ...(at && { at: `${at}`, within: `${within}` }), ...(connection && { connection }) })}`;
}

/**
 * The parameters of `/api/trace`.
 * @param {Search} wanted
 * @returns {Record<string, string>}
 */
export function parameters({ search, at, within }) {
  if (!at) return { search };
  const [since, around, until] = [-within, 0, within].map((seconds) => new Date(Math.max(at + seconds * 1000, 0)).toISOString());
  return { search, since, around, until };
}

/**
 * Shows the connections of one interval of a chart.
 * @param {number} end Unix milliseconds.
 * @param {number} seconds The interval's length.
 */
export function searchInterval(end, seconds) {
  location.hash = fragment({ search: "", at: end - seconds * 500, within: WITHIN.find((it) => 2 * it >= seconds) ?? DEFAULT_WITHIN });
}

/**
 * The latest occurrence of a local time of day, in Unix milliseconds.
 * @param {string} text
 */
function latestOccurrence(text) {
  const [hours, minutes, seconds = 0] = (text.match(/\d+/g) ?? []).map(Number);
  const hasHalf = /m$/i.test(text);
  if (!(hours <= (hasHalf ? 12 : 23))) return undefined;
  const date = new Date();
  date.setHours(hasHalf ? (hours % 12) + (/pm$/i.test(text) ? 12 : 0) : hours, minutes, seconds, 0);
  return date.getTime() > Date.now() + AHEAD_MS ? date.setDate(date.getDate() - 1) : date.getTime();
}

/** @param {string} text */
async function submit(text) {
  const [, search = "", time] = text.match(ENDS_WITH_TIME) ?? [];
  const at = time ? latestOccurrence(time) : undefined;
  // A name such as the room "12:34" looks like a time, so first test whether the whole text finds any entry. Ignore a
  // failure of that request, because the next refresh would fail too, and report it.
  const isName = !at || (await get("trace", { search: text, limit: "1" }).then(({ entries }) => entries.length > 0, () => false));
  location.hash = fragment(isName ? { ...currentSearch(), search: text } : { search, at, within: DEFAULT_WITHIN });
}

/** Sets the controls to the search in the URL. */
export function showSearch() {
  const { search, at, within } = currentSearch();
  control("search").value = search;
  // Writing to the field would interrupt the user's typing in it.
  if (document.activeElement !== byId("at")) control("at").value = at ? clock(at) : "";
  control("within").value = `${within}`;
  for (const id of ["within", "any-time"]) byId(id).hidden = !at;
}

byId("search-form").addEventListener("submit", (event) => {
  event.preventDefault();
  void submit(control("search").value.trim());
});
byId("at").addEventListener("change", () => {
  const text = control("at").value.trim();
  const at = text.match(ENDS_WITH_TIME)?.[2] === text ? latestOccurrence(text) : undefined;
  control("at").setCustomValidity(at || !text ? "" : "Enter a time of day, such as 14:05.");
  if (control("at").reportValidity()) location.hash = fragment({ ...currentSearch(), at });
});
byId("within").addEventListener("change", () => (location.hash = fragment({ ...currentSearch(), within: Number(control("within").value) })));
byId("any-time").addEventListener("click", () => (location.hash = fragment({ ...currentSearch(), at: undefined })));
