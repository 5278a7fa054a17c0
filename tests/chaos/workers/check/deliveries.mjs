// Checks what a client received. A session is a connection and those that recovered it, so these checks also prove that
// `recovered` was true only where nothing was missed or repeated.

import { isHistory, labelOf } from "./record.mjs";

/** The events that must keep their order. A history room's event may leave its worker's order during a failover. */
const streamOf = (emit) => `${emit.source} ${isHistory(emit)}`;

export function sourceKindOf(emit) {
  if (emit.api) return isHistory(emit) ? "HTTP API to history" : "HTTP API";
  if (isHistory(emit)) return "history";
  return emit.to.startsWith("room:") ? "broadcast" : "socket.emit";
}

function sessionsOf({ connections }) {
  const sessions = [];
  for (const connection of connections) {
    if (connection.recovered && sessions.length > 0) sessions.at(-1).push(connection);
    else sessions.push([connection]);
  }
  return sessions;
}

export function* deliveries(record, client) {
  for (const session of sessionsOf(client)) {
    const isDuring = ({ kind, from }) => kind === "leave" && from > session[0].at && from < session.at(-1).at;
    const [room, removal] = [`room:${client.group}`, record.faultsOf(client.name).find(isDuring)];
    const view = { session, room, removal, targets: [room, `chat:${client.group}`, session[0].id], seen: new Map(), latest: new Map() };
    yield* arrivals(record, view);
    yield* losses(record, view);
  }
}

function violation(record, kind, at, emit, text) {
  return { kind, at, about: sourceKindOf(emit), text: `${labelOf(emit)}, sent to ${emit.to} at ${record.time(emit.at)}, ${text}` };
}

function* arrivals(record, { session, room, removal, targets, seen, latest }) {
  for (const event of session.flatMap(({ received }) => received)) {
    const emit = record.emitOf(event);
    if (!emit || !targets.includes(emit.to)) {
      yield { kind: "foreign", at: event.at, text: `received ${labelOf(event)}, which was sent to ${emit?.to ?? "no room"}` };
      continue;
    }
    if (seen.has(emit)) {
      yield violation(record, "duplicate", event.at, emit, `had already arrived at ${record.time(seen.get(emit))}`);
      continue;
    }
    seen.set(emit, event.at);
    if (removal && emit.to === room && emit.at > removal.to + record.inFlight) {
      yield violation(record, "not-removed", event.at, emit, `arrived despite socketsLeave at ${record.time(removal.to)}`);
    }
    if (emit.unconfirmed) continue;
    const previous = latest.get(streamOf(emit));
    if (previous?.n > emit.n) yield violation(record, "reordered", event.at, emit, `arrived after ${labelOf(previous)} to ${previous.to}`);
    else latest.set(streamOf(emit), emit);
  }
}

function* losses(record, { session, room, removal, targets, seen, latest }) {
  const joinedAt = session.find((connection) => connection.joinedAt !== undefined)?.joinedAt ?? session[0].at + record.inFlight;
  const until = record.reliableUntil(session.at(-1));
  for (const target of targets) {
    const started = new Set();
    for (const emit of record.emitsTo(target)) {
      if (seen.has(emit)) {
        if (!emit.unconfirmed) started.add(emit.source);
        continue;
      }
      // Other nodes learn of a room's first member asynchronously.
      const isAfterStart = emit.at > joinedAt + (emit.api ? record.inFlight : 0) || started.has(emit.source);
      const isBeforeEnd = emit.at < until || emit.n < latest.get(streamOf(emit))?.n;
      if (!isAfterStart || !isBeforeEnd || emit.unconfirmed) continue;
      if (removal && target === room && emit.at > removal.from - record.inFlight) continue;
      // A killed process loses its unsent output, but the API confirms an event for a history room after replication.
      if (record.isHit(emit.source, ["kill"], emit.at) && !(emit.api && isHistory(emit))) continue;
      const step = record.stepAt(emit.at + record.inFlight);
      const recovered = session.some(({ at }, index) => index > 0 && at > emit.at && record.stepAt(at).from <= step.from);
      yield violation(record, recovered ? "recovered-with-gap" : "lost", emit.at, emit, "never arrived");
    }
  }
}

/**
 * Checks that all sessions received the events of a history room in one order. Steps in which a node fails, or a worker loses
 * all links, are exempt, because a node delivers an event without the owner's order when it has waited 3 s for it.
 */
export function* historyOrder(record) {
  const failures = record.faults.filter(({ kind, target }) => kind === "isolate" || (kind !== "stop" && target.startsWith("gw-")));
  const failovers = new Set(failures.map(({ from }) => record.stepAt(from)));
  const isExempt = ({ at }) => failovers.has(record.stepAt(at)) || failovers.has(record.stepAt(at + record.inFlight));
  const ordered = new Set(record.entries("emit").filter((emit) => isHistory(emit) && !isExempt(emit)));
  const followers = new Map();
  for (const client of record.clients) {
    for (const session of sessionsOf(client)) {
      const emits = [...new Set(session.flatMap(({ received }) => received.map(record.emitOf)))].filter((emit) => ordered.has(emit));
      for (const [index, emit] of emits.slice(1).entries()) {
        const previous = emits[index];
        const other = followers.get(emit)?.get(previous);
        if (other) yield { client, ...violation(record, "divergence", emit.at, emit, `followed ${labelOf(previous)}, but preceded it for ${other}`) };
        else followers.set(previous, (followers.get(previous) ?? new Map()).set(emit, client.name));
      }
    }
  }
}
