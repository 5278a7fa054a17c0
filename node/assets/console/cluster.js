// The tables of nodes and workers, and the problems that they reveal.

/** @import { Member, Replies, Worker } from "./replies" */
import { byId, element } from "./dom.js";
import { bytes, duration, NONE, number } from "./format.js";
import { Table } from "./table.js";

/** @type {Record<string, string>} */
const TONES = { alive: "good", active: "good", suspect: "warn", draining: "warn", stopping: "warn", slow: "warn", down: "bad", refusing: "bad" };

/** From this wait on, a worker is listed among the problems. */
const BEHIND_MS = 1000;

/** @param {string} name */
const state = (name) => element("span", `state ${TONES[name] ?? ""}`, name);

/** @type {Table<Member & { link?: Replies["cluster"]["links"][number] }>} */
const nodeTable = new Table("nodes", [
  { title: "Node", isText: true, cell: (it) => it.node },
  { title: "State", isText: true, cell: (it) => state(it.left ? "left" : it.state) },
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
  { title: "State", isText: true, cell: (it) => state(it.state) },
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
    if (link.blocked_ms) worker.blocked_ms = Math.max(worker.blocked_ms ?? 0, link.blocked_ms);
    if ((link.wait_ms ?? -1) > (worker.wait_ms ?? -1)) Object.assign(worker, { wait_ms: link.wait_ms, slow_event: link.slow_event });
    if (link.refusing || link.state !== "active") worker.state = link.refusing ? "refusing" : link.state;
  }
  return [...workers.values()];
}

/** @param {Worker} worker */
function describeWait({ name, wait_ms: ms = 0, slow_event: event }) {
  const cause = event === undefined ? "" : `, which spends most time on the event ${JSON.stringify(event)}`;
  return ms < BEHIND_MS ? [] : `Packets wait ${duration(ms)} for the worker ${name}${cause}.`;
}

/**
 * Returns one sentence for each problem.
 * @param {Replies["cluster"]} cluster
 * @param {Replies["workers"]} linked
 */
export function showCluster({ members, links, silent, safe_to_lose_one: isSafe, unsafe_because: why }, linked) {
  const workers = mergeLinks(linked);
  nodeTable.show(members.map((member) => ({ ...member, link: links.find(({ node }) => node === member.node) })));
  workerTable.show(workers, "No worker is linked.");
  byId("worker-part").hidden = !linked.enabled;
  const textContent = isSafe ? "Safe to lose a node" : "Not safe to lose a node";
  Object.assign(byId("safety"), { textContent, title: why ?? "", hidden: members.length === 1 });
  const unserved = linked.nodes.filter((node) => node.workers.every(({ state }) => ["stopping", "job"].includes(state)));
  return [
    ...members.filter(({ state, left }) => state !== "alive" && !left).map(({ node, state }) => `${node} is ${state}.`),
    ...links.filter(({ state }) => state !== "up").map(({ node, state }) => `The link to ${node} is ${state}.`),
    ...silent.map((node) => `${node} did not reply.`),
    ...unserved.map(({ node }) => `${node} has no worker, so new clients wait.`),
    ...linked.nodes.flatMap(({ node, waiting }) => (waiting ? `${node} admits no clients: ${waiting}.` : [])),
    ...workers.filter(({ state }) => state === "refusing").map(({ name }) => `The worker ${name} refuses every new client.`),
    ...workers.filter(({ state }) => state === "slow").map(({ name }) => `The worker ${name} is blocked or overloaded.`),
    ...workers.flatMap(describeWait),
    ...linked.nodes.flatMap(({ node, unbalanced }) => (unbalanced ? `${node} ${unbalanced}.` : [])),
  ];
}
