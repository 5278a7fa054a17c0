// Checks `workers.route_by`: a key is open in one worker at a time, its handover number rises, and no acknowledged edit is lost.

import { indexBy } from "./record.mjs";

/** When a worker closed what it had opened, or `undefined`. */
const closedAt = (record, { source, key, at }) => record.entries("close").find((close) => close.source === source && close.key === key && close.at >= at)?.at;
const killedAt = (record, source) => record.faultsOf(source).find(({ kind }) => kind === "kill")?.from;

/** The fault in which a worker lost all links, and with them its keys, while it had this open. Only the handover number protects the key then. */
const isolationOf = (record, opening) =>
  record.faultsOf(opening.source).find(({ kind, from, to }) => kind === "isolate" && opening.at < to && from < (closedAt(record, opening) ?? Infinity));

/** Each opening of a key that follows one in another worker, with that one. */
export function* handovers(record) {
  const latest = new Map();
  for (const opening of record.entries("open")) {
    const previous = latest.get(opening.key);
    if (previous && previous.source !== opening.source) yield [previous, opening];
    latest.set(opening.key, opening);
  }
}

export function* documents(record) {
  const endOf = (opening) => closedAt(record, opening) ?? killedAt(record, opening.source) ?? Infinity;
  const openings = record.entries("open").map((opening) => ({ ...opening, until: endOf(opening) }));
  const ofKey = indexBy(openings, ({ key }) => key);
  for (const { source, key, at, handover } of openings) {
    const earlier = ofKey(key).filter((other) => other.at < at);
    const violation = (kind, text) => ({ kind, at, text: `${source} opened document ${key} ${text}` });
    const holder = earlier.find((other) => other.source !== source && other.until > at && !(isolationOf(record, other)?.from < at && other.until < Infinity));
    if (holder) yield violation("open-twice", `while ${holder.source} had it until ${holder.until === Infinity ? "the end" : record.time(holder.until)}`);
    // A worker that opens a document again may have held its key throughout.
    const newer = earlier.findLast((other) => other.handover > handover || (other.handover === handover && other.source !== source));
    if (typeof handover !== "number") yield violation("stale-handover", "without a handover number");
    else if (newer) yield violation("stale-handover", `with the number ${handover}, after ${newer.source} had ${newer.handover}`);
  }
}

export function* edits(record, client) {
  if (!record.documents || client.group === null) return;
  const saved = new Set(record.documents.edits[client.group]);
  const handlings = indexBy(record.handledOf(client.name), ({ n }) => n);
  for (const { n, ack } of client.connections.flatMap(({ sent }) => sent)) {
    const [handled] = handlings(n);
    if (ack === undefined || !handled || handled.at > record.documents.savedAt || saved.has(`${client.name}#${n}`)) continue;
    const { source, at } = handled;
    // A killed worker loses what it has not saved.
    if (killedAt(record, source) !== undefined && closedAt(record, { source, key: client.group, at }) === undefined) continue;
    if (isolationOf(record, { source, key: client.group, at })) continue;
    yield { kind: "edit-lost", at, text: `edit ${n} of document ${client.group}, which ${source} acknowledged, was not saved` };
  }
}
