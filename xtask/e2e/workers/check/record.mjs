// Indexes the record of a trial for the checks. Times are milliseconds on one clock.
//
// recovery  whether the application has connection state recovery
// inFlight  how long an event may be on its way; a fault may destroy what was sent this long before it
// steps     {name, from, double, mixed}; a step lasts until the next one starts
// faults    {kind, target, from, to}: stop, kill or freeze of a process; drop, leave or kick of a client
// failures  {kind, at, text}: what the trial itself has found
// clients   {name, group, transports, connections: [{at, id, node, fresh, recovered, joinedAt, endedAt, reason,
//           received: [{source, n, at}], sent: [{n, at, ack}]}]}
// journal   {type, source, at}, and by type: emit {to, n, api, unconfirmed}, connection {client, id, recovered, last,
//           middleware}, handled {client, id, n}, ack {expected, value}, call {method, n}, returned {n, error}

/** Returns a function from a key to the items that have it. */
export function indexBy(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    const key = keyOf(item);
    if (groups.has(key)) groups.get(key).push(item);
    else groups.set(key, [item]);
  }
  return (key) => groups.get(key) ?? [];
}

export const labelOf = ({ source, n }) => `${source}#${n}`;
export const isHistory = ({ to }) => to.startsWith("chat:");

export function indexed(record) {
  const entries = indexBy(record.journal.toSorted((a, b) => a.at - b.at), ({ type }) => type);
  const faultsOf = indexBy(record.faults, ({ target }) => target);
  const emits = new Map(entries("emit").map((emit) => [labelOf(emit), emit]));
  const stepAt = (at) => record.steps.findLast(({ from }) => from <= at) ?? record.steps[0];
  /** The fault of the client's node or network that explains why this connection ended. */
  const causeOfEnd = (client, { node, at, endedAt }) =>
    [...faultsOf(client.name).filter(({ kind }) => kind === "drop"), ...faultsOf(node)].find(
      ({ kind, from, to }) => from <= endedAt && (at <= to || kind === "freeze") && stepAt(from) === stepAt(endedAt),
    );
  return {
    ...record,
    entries,
    faultsOf,
    stepAt,
    causeOfEnd,
    emitOf: (event) => emits.get(labelOf(event)),
    emitsTo: indexBy(entries("emit"), ({ to }) => to),
    admissionsOf: indexBy(entries("connection"), ({ client }) => client),
    handledOf: indexBy(entries("handled"), ({ client }) => client),
    time: (at) => `${((at - record.start) / 1000).toFixed(3)} s`,
    /** Whether a fault of one of these kinds hit the process while something sent at this time was on its way. */
    isHit: (target, kinds, at) => faultsOf(target).some(({ kind, from, to }) => kinds.includes(kind) && at >= from - record.inFlight && at <= to),
    /** The time until which this connection was sure to carry events. A failover may delay them, so it is the start of a step. */
    reliableUntil: ({ endedAt }) => (endedAt === undefined ? Infinity : stepAt(endedAt).from - record.inFlight),
  };
}
