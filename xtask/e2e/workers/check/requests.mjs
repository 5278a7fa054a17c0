// Checks the requests of a client: each is handled once and in order, and is acknowledged. A graceful close may cost
// the pending acks, but no request that the client has written.

import { indexBy } from "./record.mjs";

export function* requests(record, client) {
  const handlings = indexBy(record.handledOf(client.name), ({ n }) => n);
  const where = ({ source, at }) => `${source} at ${record.time(at)}`;
  for (const connection of client.connections) {
    const isGraceful = record.endedGracefully(client, connection);
    let previous;
    for (const { n, at, written, ack } of connection.sent) {
      const [handled, again] = handlings(n);
      const violation = (kind, text) => ({ kind, at, text: `request ${n} ${text}` });
      if (again) yield violation("handled-twice", `was handled by ${where(handled)} and by ${where(again)}`);
      if (handled?.at < previous?.at) yield violation("handled-out-of-order", `was handled by ${where(handled)}, and ${previous.n} by ${where(previous)}`);
      previous = handled ?? previous;
      if (ack !== undefined && ack !== n) yield violation("wrong-ack", `got the ack of ${ack}`);
      if (ack !== undefined) continue;
      const isReliable = (handled?.at ?? at) < record.reliableUntil(connection);
      if (handled && isReliable && !record.isHit(handled.source, ["kill"], handled.at)) yield violation("no-ack", `was handled by ${where(handled)}`);
      if (handled || wentToKilledWorker(record, client, connection, at)) continue;
      if (isReliable) yield violation("not-handled", "reached no handler");
      else if (isGraceful && written) yield violation("lost-at-close", `was written ${Math.round(connection.endedAt - at)} ms before the close`);
    }
  }
}

/** Whether the node may have forwarded a request of this time to a worker before it saw that worker's link end. */
function wentToKilledWorker(record, client, { node }, at) {
  const admissions = record.admissionsOf(client.name);
  return admissions.some(({ source }, index) => {
    const kill = record.faultsOf(source).find(({ kind }) => kind === "kill");
    const movedAt = admissions[index + 1]?.at ?? Infinity;
    if (!kill || movedAt < kill.from || at < kill.from - record.inFlight || at > movedAt) return false;
    return at <= kill.to + record.inFlight / 4 || record.isHit(node, ["freeze"], at);
  });
}
