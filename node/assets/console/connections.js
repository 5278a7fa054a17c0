// The connections that match a search, and the timeline of one of them.

/** @import { Entry, Replies } from "./replies" */
/** @import { Search } from "./search.js" */
import { listChanges } from "./activity.js";
import { byId, element, update } from "./dom.js";
import { clock, duration, moment, NONE } from "./format.js";
import { fragment } from "./search.js";
import { Table } from "./table.js";

/** @type {Record<string, [label: string, tone: string]>} */
const KINDS = {
  connect: ["Connected", "good"],
  identify: ["Identified", "good"],
  upgrade: ["Upgraded", "good"],
  move: ["Moved", "good"],
  recover: ["Recovered", "good"],
  recovery_failed: ["Not recovered", "warn"],
  refuse: ["Refused", "bad"],
  stall: ["Worker stalled", "bad"],
  exception: ["Handler failed", "bad"],
  join: ["Joined", "good"],
  leave: ["Left", ""],
  disconnect: ["Disconnected", "warn"],
  close: ["Closed", "warn"],
};

/** @param {Entry} entry */
function kindOf({ kind, by }) {
  const [label, tone] = KINDS[kind] ?? [kind, ""];
  return element("span", `state ${by === "client" && tone === "warn" ? "" : tone}`, label);
}

/** @type {Table<Entry & { link: Node | string }>} */
const table = new Table("matches", [
  { title: "Time", isText: true, cell: (it) => element("span", "quiet", moment(it.time)) },
  { title: "Client", isText: true, cell: (it) => it.link },
  { title: "Address", isText: true, cell: (it) => (it.forwarded_for ? `${it.forwarded_for} via ${it.address}` : (it.address ?? NONE)) },
  { title: "Latest", isText: true, cell: (it) => kindOf(it) },
  { title: "Details", isText: true, cell: (it) => it.text },
]);

/**
 * The last entry of each connection, with the user and socket of its earlier ones.
 * @param {Entry[]} entries
 * @param {number} [at] The entries nearest to this time come first, instead of the newest.
 */
export function latestOfEach(entries, at) {
  /** @type {Map<unknown, Entry>} */
  const latest = new Map();
  for (const entry of entries.filter(({ connection, address }) => connection ?? address)) {
    const key = entry.connection ?? entry;
    // A connection leaves its rooms after its close, which must stay visible.
    if (entry.kind === "leave" && latest.has(key)) continue;
    const { user, socket } = latest.get(key) ?? {};
    latest.delete(key);
    latest.set(key, { user, socket, ...entry });
  }
  const newestFirst = [...latest.values()].reverse();
  return at ? newestFirst.sort((a, b) => Math.abs(a.time - at) - Math.abs(b.time - at)) : newestFirst;
}

/**
 * @param {Replies["trace"]} reply
 * @param {Search} wanted
 * @param {string | undefined} selected
 */
export function showMatches({ entries, complete_since: since, truncated }, wanted, selected) {
  const { search, at } = wanted;
  /** @param {Entry} entry */
  const link = ({ connection, user, socket }) => {
    if (!connection) return user ?? NONE;
    const href = fragment(wanted, connection);
    return Object.assign(element("a", "", user ?? element("code", "", socket ?? connection)), { href, ariaCurrent: `${connection === selected}` });
  };
  const whenEmpty = search ? "No recorded connection matches this user, socket id, room or address" : "No such connection has been recorded";
  table.show(latestOfEach(entries, at).map((entry) => ({ ...entry, link: link(entry) })), `${whenEmpty}${at ? " at that time" : ""}.`);
  listChanges("nearby", at ? entries.filter(({ kind }) => kind === "deploy" || kind === "crash") : []);
  const order = at ? `The connections nearest to ${moment(at)}, local time, come first. ` : "";
  const rest = truncated ? ` Only the ${at ? "nearest" : "latest"} matches are shown.` : "";
  byId("reach").textContent = `${order}The record is complete since ${moment(since)}.${rest}`;
}

/** @param {Entry[] | undefined} entries Those of one connection, if one is selected. */
export function showTimeline(entries) {
  byId("detail").hidden = !entries;
  if (!entries) return;
  const fields = /** @type {const} */ ({ User: "user", Socket: "socket", Namespace: "namespace", Address: "address", "Forwarded for": "forwarded_for", Node: "node" });
  const identity = Object.entries(fields).flatMap(([title, field]) => {
    const values = [...new Set(entries.flatMap((entry) => entry[field] ?? []))];
    return values.length > 0 ? [element("dt", "quiet", title), element("dd", "", element("code", "", values.join(", ")))] : [];
  });
  update(byId("identity"), identity);
  const items = entries.map((entry, index) => {
    const { time, by, namespace = "/", text } = entry;
    const gap = element("p", "quiet", index > 0 ? `+${duration(time - entries[index - 1].time)}` : "");
    const when = element("div", "", `${clock(time)}.${String(time % 1000).padStart(3, "0")}`, gap);
    const context = element("span", "quiet", by ? ` by the ${by}` : "", namespace === "/" ? "" : ` in ${namespace}`);
    return element("li", "", when, element("div", "", kindOf(entry), context, element("p", "", text)));
  });
  update(byId("timeline"), items.length > 0 ? items : [element("li", "empty", "The record no longer has this connection.")]);
}
