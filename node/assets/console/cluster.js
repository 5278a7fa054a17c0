// The tables of nodes and workers.

/** @import { Member, Replies, Worker } from "./replies" */
import { byId, element } from "./dom.js";
import { bytes, duration, NONE, number } from "./format.js";
import { showRouting } from "./routing.js";
import { Table } from "./table.js";

/** @type {Record<string, string>} */
const TONES = { alive: "good", active: "good", lingering: "good", degraded: "warn", suspect: "warn", draining: "warn", stopping: "warn", slow: "warn", down: "bad", refusing: "bad" };

/** @param {string} name */
const state = (name) => element("span", `state ${TONES[name] ?? ""}`, name);

/** @param {Worker} worker */
function workerState({ state: name, lingering }) {
  const cell = state(name);
  if (lingering) cell.append(`: ${number(lingering.keys)} keys, ${duration(lingering.left_s * 1000)} left`);
  return cell;
}

/** @type {Table<Member & { hasFailure: boolean, link?: Replies["cluster"]["links"][number] }>} */
const nodeTable = new Table("nodes", [
  { title: "Node", isText: true, cell: (it) => it.node },
  { title: "State", isText: true, cell: (it) => state(it.left ? "left" : it.state === "alive" && it.hasFailure ? "degraded" : it.state) },
  { title: "Clients", cell: (it) => (it.connections === null ? NONE : number(it.connections)) },
  { title: "Slots", hint: "The node's share of the rooms", cell: (it) => number(it.slots) },
  { title: "Memory", cell: ({ load }) => (load?.memory_bytes ? bytes(load.memory_bytes) : NONE) },
  { title: "Link", hint: "The round trip from this node", cell: ({ link }) => (link?.state === "up" ? duration(link.rtt_us / 1000) : (link?.state ?? NONE)) },
  { title: "Uptime", cell: ({ load }) => (load ? duration(load.uptime_s * 1000) : NONE) },
  { title: "Version", cell: (it) => it.version ?? NONE },
]);

/** @type {Table<Worker & { links: number }>} */
const workerTable = new Table("workers", [
  { title: "Worker", isText: true, key: (it) => it.name, cell: (it) => it.name },
  { title: "Id", isText: true, cell: (it) => element("code", "quiet", it.id) },
  { title: "State", isText: true, cell: (it) => workerState(it) },
  { title: "Clients", key: (it) => it.connections, cell: (it) => number(it.connections) },
  { title: "Nodes", hint: "The nodes that it is linked to", cell: (it) => number(it.links) },
  {
    title: "Blocked",
    hint: "How long its event loop has been blocked since it linked",
    key: (it) => it.blocked_ms ?? -1,
    cell: (it) => (it.blocked_ms === undefined ? NONE : duration(it.blocked_ms)),
  },
  {
    title: "Wait",
    hint: "How long a client's packet waits for it now",
    key: (it) => it.wait_ms ?? -1,
    cell: (it) => (it.wait_ms === undefined ? NONE : duration(it.wait_ms)),
  },
]);

/**
 * Merges each worker's links. A worker is `active` only if it is that at every node.
 * @param {Replies["workers"]} reply
 */
function mergeLinks({ nodes }) {
  /** @type {Map<string, Worker & { links: number }>} */
  const workers = new Map();
  for (const link of nodes.flatMap((node) => node.workers)) {
    const worker = workers.get(link.id) ?? { ...link, connections: 0, links: 0 };
    workers.set(link.id, worker);
    worker.links += 1;
    worker.connections += link.connections;
    if (link.lingering) worker.lingering = link.lingering;
    worker.keys ??= link.keys;
    if (link.blocked_ms) worker.blocked_ms = Math.max(worker.blocked_ms ?? 0, link.blocked_ms);
    if ((link.wait_ms ?? -1) > (worker.wait_ms ?? -1)) worker.wait_ms = link.wait_ms;
    if (link.refusing || link.state !== "active") worker.state = link.refusing ? "refusing" : link.state;
  }
  return [...workers.values()];
}

/** @param {Replies["status"]} status */
export function showCluster({ cluster, workers: linked, problems }) {
  const { members, links, safe_to_lose_one: isSafe, unsafe_because: why } = cluster;
  const workers = mergeLinks(linked);
  const failed = new Set(problems.filter(({ severity }) => severity === "failure").map(({ node }) => node));
  nodeTable.show(members.map((member) => ({ ...member, hasFailure: failed.has(member.node), link: links.find(({ node }) => node === member.node) })));
  workerTable.show(workers, "No worker is linked.");
  byId("worker-part").hidden = !linked.enabled;
  showRouting(linked.nodes, workers);
  const textContent = isSafe ? "Safe to lose a node" : "Not safe to lose a node";
  Object.assign(byId("safety"), { textContent, title: why ?? "", hidden: members.length === 1 });
}
