// Checks a client's disconnects and recoveries, and the state with which workers resume or recover its socket.

import { LINK_ENDS, nodesOf } from "./record.mjs";

/** How often a worker saves `data`. */
const SAVE_MS = 1000;
/** A worker reports a session to a second node when that has had no join, leave or `socket.emit` for this long. */
const QUIET_MS = 750;
/** No node uses such a report if a second node has gone down this long before. */
const SECOND_LOSS_MS = 10_000;

/** Whether the connection's node was killed together with its worker, and no other node had a usable report of the session. */
function isLostWithInstance(record, client, connection) {
  const { id, endedAt } = connection;
  const killOf = (target) => record.faultsOf(target).find(({ kind, from }) => kind === "kill" && record.stepAt(from) === record.stepAt(endedAt));
  const admission = record.admissionsOf(client.name).findLast((entry) => entry.id === id && entry.at <= endedAt);
  const kill = nodesOf(connection).map(killOf).find(Boolean);
  if (!kill || !killOf(admission?.source)) return false;
  const isRecent = (at, ms) => at > kill.from - ms - record.inFlight;
  const isSecondLoss = (fault) => fault.target.startsWith("gw-") && fault.kind !== "stop" && fault.from < kill.from && isRecent(fault.to, SECOND_LOSS_MS);
  return [admission, ...record.emitsTo(id)].some(({ at }) => isRecent(at, QUIET_MS)) || record.faults.some(isSecondLoss);
}

export function* connections(record, client) {
  for (const [index, connection] of client.connections.entries()) {
    const { endedAt, reason, node, id } = connection;
    if (endedAt === undefined || reason === "io client disconnect") continue;
    if (!record.causeOfEnd(client, connection)) {
      yield { kind: "disconnected", at: endedAt, text: `"${reason}", although no fault of ${nodesOf(connection).join(", ")}, the network or a worker explains it` };
    }
    const next = client.connections[index + 1];
    if (!next || next.fresh) continue;
    const { at, recovered } = next;
    const kick = record.faultsOf(client.name).find(({ kind, from }) => kind === "kick" && from > endedAt && from < at);
    if (recovered && kick) yield { kind: "not-removed", at, text: `recovered despite disconnectSockets at ${record.time(kick.to)}` };
    if (recovered && next.id !== id) yield { kind: "identity", at, text: `recovered ${id} as ${next.id}` };
    if (!recovered && !kick && record.recovery && !record.stepAt(endedAt).double && !isLostWithInstance(record, client, connection)) {
      yield { kind: "not-recovered", at, text: `lost its session on the way from ${node} to ${next.node}` };
    }
  }
}

export function* admissions(record, client) {
  const previousOf = new Map();
  for (const admission of record.admissionsOf(client.name)) {
    const { source, id, at, recovered, last } = admission;
    const previous = previousOf.get(id);
    previousOf.set(id, admission);
    if (admission.middleware === false) yield { kind: "no-middleware", at, text: `${source} admitted ${id} without middleware` };
    if (recovered !== Boolean(previous)) {
      yield { kind: "identity", at, text: `${source} admitted the ${previous ? "known" : "unknown"} id ${id} with recovered = ${recovered}` };
    }
    if (!recovered || !previous) continue;
    const crash = record.faultsOf(previous.source).find(({ kind, from, to }) => LINK_ENDS.includes(kind) && from < at && to >= previous.at);
    // After a recovery, the old worker may still handle requests that were on their way.
    const broken = client.connections.find((old) => old.id === id && old.endedAt > previous.at && old.endedAt < at);
    const brokenAt = broken && !record.endedGracefully(client, broken) ? (record.causeOfEnd(client, broken)?.from ?? broken.endedAt) : Infinity;
    const failedAt = Math.min(crash?.from ?? Infinity, brokenAt);
    const savedUntil = Math.min(at, failedAt - SAVE_MS - record.inFlight / 2);
    const saved = record.handledOf(client.name).findLast((entry) => entry.id === id && entry.at > previous.at && entry.at < savedUntil);
    if (saved && (last ?? 0) < saved.n) {
      yield { kind: "stale-data", at, text: `${source} got data.last = ${last}, but ${saved.source} set ${saved.n} at ${record.time(saved.at)}` };
    }
  }
}
