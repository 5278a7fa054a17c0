// What the rules of `workers.route_by` have done: their matches, the moves of sockets, and each worker's keys.

/** @import { Keys, Replies, Routing, Worker } from "./replies" */
import { byId, element } from "./dom.js";
import { number, sum } from "./format.js";
import { Table } from "./table.js";

/** @type {Table<Routing["rules"][number]>} */
const ruleTable = new Table("rules", [
  { title: "Rule", isText: true, cell: (it) => element("code", "", it.rule) },
  { title: "Matches", hint: "How often it has found a key, on all running nodes", cell: (it) => number(it.matches) },
]);

/** @type {Table<Worker & Keys>} */
const keyTable = new Table("keys", [
  { title: "Worker", isText: true, key: (it) => it.name, cell: (it) => it.name },
  { title: "Id", isText: true, cell: (it) => element("code", "quiet", it.id) },
  { title: "Open", hint: "The keys that have a connection", key: (it) => it.open, cell: (it) => number(it.open) },
  { title: "Idle", hint: "The keys that it only remembers", key: (it) => it.idle, cell: (it) => number(it.idle) },
  { title: "Forgotten", hint: "The idle keys that exceeded its limit", key: (it) => it.forgotten, cell: (it) => number(it.forgotten) },
]);

/**
 * @param {Replies["workers"]["nodes"]} nodes
 * @param {Worker[]} workers Each worker once.
 */
export function showRouting(nodes, workers) {
  const reports = nodes.flatMap((node) => node.routing ?? []);
  byId("routing").hidden = reports.length === 0;
  const rules = Map.groupBy(reports.flatMap((report) => report.rules), (it) => it.rule);
  ruleTable.show([...rules].map(([rule, ofNodes]) => ({ rule, matches: sum(ofNodes.map((it) => it.matches)) })));
  keyTable.show(workers.flatMap((worker) => (worker.keys ? { ...worker, ...worker.keys } : [])), "No worker has reported its keys.");
  /** @param {Exclude<keyof Routing, "rules">} field */
  const total = (field) => number(sum(reports.map((report) => report[field])));
  const moves = `${total("moved")} done, ${total("refused")} refused, ${total("failed")} failed`;
  byId("moves").textContent = `Moves: ${moves}. Dropped rooms: ${total("dropped_rooms")}`;
}
