// Checks the requests of a client: each is handled once and in order, and is acknowledged. A graceful close may cost
// the pending acks, but no request that the client has written.

import { LINK_ENDS, indexBy, nodesOf } from "./record.mjs";

/** After a close, a node waits 500 ms for a polling client's last request, and 2 s for a WebSocket's. Some of that is left for the network. */
const LAG_MAX_MS = { polling: 300, websocket: 1500 };

/** Whether the trial's own process was too slow at this close for a node to wait for it. */
export function hasLagged(record, { endedAt, transport }) {
  const [start, end] = [endedAt - 2 * LAG_MAX_MS[transport], endedAt + LAG_MAX_MS[transport]];
  return record.lags.reduce((sum, { from, to }) => sum + Math.max(0, Math.min(to, end) - Math.max(from, start)), 0) > LAG_MAX_MS[transport];
}

export function* requests(record, client) {
  const handlings = indexBy(record.handledOf(client.name), ({ n }) => n);
  const where = ({ source, at }) => `${source} at ${record.time(at)}`;
  for (const connection of client.connections) {
    const isGraceful = record.endedGracefully(client, connection) && !hasLagged(record, connection);
    let previous;
    for (const { n, at, writtenAt, ack } of connection.sent) {
      const [handled, again] = handlings(n);
      const violation = (kind, text) => ({ kind, at, text: `request ${n} ${text}` });
      if (again) yield violation("handled-twice", `was handled by ${where(handled)} and by ${where(again)}`);
      // A worker still handles what it had received before its link ended.
      const isLeftOver = previous && previous.source !== handled?.source && record.isHit(previous.source, ["unlink", "isolate"], previous.at);
      if (handled?.at < previous?.at && !isLeftOver) yield violation("handled-out-of-order", `was handled by ${where(handled)}, and ${previous.n} by ${where(previous)}`);
      previous = handled ?? previous;
      if (ack !== undefined && ack !== n) yield violation("wrong-ack", `got the ack of ${ack}`);
      if (ack !== undefined) continue;
      const isReliable = (handled?.at ?? at) < record.reliableUntil(connection);
      if (handled && isReliable && !record.isHit(handled.source, LINK_ENDS, handled.at)) yield violation("no-ack", `was handled by ${where(handled)}`);
      if (handled || wentToKilledWorker(record, client, connection, at)) continue;
      if (isReliable) yield violation("not-handled", "reached no handler");
      else if (isGraceful && writtenAt) yield violation("lost-at-close", `was written ${Math.round(connection.endedAt - writtenAt)} ms before the close`);
    }
  }
}

/** Whether the node may have forwarded a request of this time to a worker before it saw that worker's link end. */
function wentToKilledWorker(record, client, connection, at) {
  const admissions = record.admissionsOf(client.name);
  return admissions.some(({ source, at: admittedAt }, index) => {
    const movedAt = admissions[index + 1]?.at ?? Infinity;
    return record.faultsOf(source).some(({ kind, from, to }) => {
      if (!LINK_ENDS.includes(kind) || admittedAt > to || movedAt < from || at < from - record.inFlight || at > movedAt) return false;
      return at <= to + record.inFlight / 4 || nodesOf(connection).some((node) => record.isHit(node, ["freeze"], at));
    });
  });
}
