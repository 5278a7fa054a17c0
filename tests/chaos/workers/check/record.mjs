// Indexes the record of a fault-injection run for the checks. Times are milliseconds on one clock. The record's fields:
//
// resume, recovery   whether the workers run with `resume`, and with session recovery
// routed     whether the nodes have `route_by`; a client's group is then its key
// inFlight   how long an event may be on its way; a fault may destroy what was sent this long before it
// steps      {name, from, double}; a step lasts until the next one starts; `double` marks two faults at once
// faults     {kind, target, from, to}: stop, kill or freeze of a process; drop, leave or kick of a client; unlink or isolate of a
//            worker, which loses one link or all
// additions  {target, from}: a worker begins to link
// newcomers  {at, nodes, workers, total, refused}: new clients that arrived while one of the workers was broken
// lags       {from, to}: the clients' process did not run
// documents  {savedAt, edits}: the saved edits of each key at the end
// failures   {kind, at, text}: what the trial itself has found
// clients    one for each user: {name, group, transports, refusals: [{from, at, node, via, status}], connections: [{at, id, node, via,
//            fresh, recovered, joinedAt, endedAt, reason, detail, transport, received: [{source, n, at}],
//            sent: [{n, at, buffered, writtenAt, ack, user}]}]}; `node` got the handshake, and `via` has the nodes of the last transport
// journal    {type, source, at}, and by type: emit {to, n, api, unconfirmed}, connection {client, id, recovered, last, user, rooms,
//            middleware}, sign-in {id}, disconnect {id, reason}, handled {client, id, n}, ack {expected, value}, call {method, n},
//            returned {n, error}, refused, open {key, handover}, close {key}, heap {size}

/** How long after a worker's start its keys may still move to it. */
const KEYS_MOVE_MS = 15_000;

/** The faults that end a worker's link without notice, so that the packets of its own clients can be lost on the way. */
export const LINK_ENDS = ["kill", "unlink", "isolate"];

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

/**
 * The nodes whose failure can affect a connection or a handshake: the node of the handshake, and those that its
 * transport uses. All count, because a client cannot see which of them has its session.
 */
export const nodesOf = ({ node, via = [] }) => [...new Set([node, ...via])];
export const labelOf = ({ source, n }) => `${source}#${n}`;
export const isHistory = ({ to }) => to.startsWith("chat:");

export function indexed(record) {
  const entries = indexBy(record.journal.toSorted((a, b) => a.at - b.at), ({ type }) => type);
  const faultsOf = indexBy(record.faults, ({ target }) => target);
  const emits = new Map(entries("emit").map((emit) => [labelOf(emit), emit]));
  const stepAt = (at) => record.steps.findLast(({ from }) => from <= at) ?? record.steps[0];
  const admissionsOf = indexBy(entries("connection"), ({ client }) => client);
  /** Whether a fault of one of these kinds hit the process while something sent at this time was on its way. */
  const isHit = (target, kinds, at) => faultsOf(target).some(({ kind, from, to }) => kinds.includes(kind) && at >= from - record.inFlight && at <= to);
  const lastWorkerOf = (client, { id, endedAt }) => admissionsOf(client.name).findLast((entry) => entry.id === id && entry.at <= endedAt)?.source;
  /**
   * The faults that explain why this connection ended: those of its network or its nodes, and, without `resume`, those
   * of its worker or a move of its routing key.
   */
  const causesOfEnd = (client, connection) => {
    const { at, endedAt } = connection;
    const ofWorker = record.resume ? [] : faultsOf(lastWorkerOf(client, connection)).filter(({ kind }) => kind !== "freeze");
    const faults = [...faultsOf(client.name).filter(({ kind }) => kind === "drop"), ...nodesOf(connection).flatMap(faultsOf), ...ofWorker].filter(
      ({ kind, from, to }) => from <= endedAt && (at <= to || kind === "freeze") && stepAt(from) === stepAt(endedAt),
    );
    const moves = record.routed && !record.resume ? record.additions.filter(({ from }) => from <= endedAt && endedAt < from + KEYS_MOVE_MS) : [];
    return [...faults, ...moves.map((addition) => ({ ...addition, kind: "move" }))];
  };
  /** Whether a node closed the connection on purpose, and nothing on its path failed then. */
  const endedGracefully = (client, connection) => {
    const { endedAt, reason } = connection;
    if (endedAt === undefined || reason === "io client disconnect") return false;
    const causes = causesOfEnd(client, connection);
    const hasFailed = (target) => isHit(target, [...LINK_ENDS, "freeze", "drop"], endedAt);
    const isPlanned = ({ kind }) => kind === "stop" || kind === "move";
    return causes.length > 0 && causes.every(isPlanned) && ![client.name, ...nodesOf(connection), lastWorkerOf(client, connection)].some(hasFailed);
  };
  return {
    ...record,
    entries,
    faultsOf,
    stepAt,
    admissionsOf,
    isHit,
    endedGracefully,
    causeOfEnd: (client, connection) => causesOfEnd(client, connection)[0],
    emitOf: (event) => emits.get(labelOf(event)),
    emitsTo: indexBy(entries("emit"), ({ to }) => to),
    handledOf: indexBy(entries("handled"), ({ client }) => client),
    signInsOf: indexBy(entries("sign-in"), ({ id }) => id),
    disconnectsOf: indexBy(entries("disconnect"), ({ id }) => id),
    time: (at) => `${((at - record.start) / 1000).toFixed(3)} s`,
    /** The time until which this connection was sure to carry events. A failover may delay them, so it is the start of a step. */
    reliableUntil: ({ endedAt }) => (endedAt === undefined ? Infinity : stepAt(endedAt).from - record.inFlight),
  };
}
