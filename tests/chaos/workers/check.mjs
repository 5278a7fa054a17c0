// Finds the violations in the record of a trial. A violation is `{kind, at, text}`, and may have `about` and `client`.

import { calls } from "./check/calls.mjs";
import { deliveries, historyOrder, sourceKindOf } from "./check/deliveries.mjs";
import { documents, edits, handovers } from "./check/documents.mjs";
import { handshakes, shares } from "./check/handshakes.mjs";
import { presence } from "./check/presence.mjs";
import { indexed } from "./check/record.mjs";
import { hasLagged, requests } from "./check/requests.mjs";
import { admissions, connections } from "./check/sessions.mjs";
import { users } from "./check/users.mjs";

const MISSING = ["lost", "not-handled", "no-ack"];

export function check(raw) {
  const record = indexed(raw);
  const found = [...record.failures, ...calls(record), ...historyOrder(record), ...documents(record), ...shares(record), ...presence(record)];
  for (const client of record.clients) {
    for (const find of [connections, admissions, deliveries, requests, users, handshakes, edits]) {
      for (const violation of find(record, client)) found.push({ client, ...violation });
    }
  }
  return found.sort((a, b) => a.at - b.at);
}

/** Whether an event or ack of the last step has not arrived yet. */
export const isInFlight = (record) => check(record).some(({ kind, at }) => MISSING.includes(kind) && at > record.steps.at(-1).from);

/** How much traffic of each kind was checked. A trial in which one is 0 proves nothing about it. */
export function coverage(raw) {
  const record = indexed(raw);
  const counts = { broadcast: 0, "socket.emit": 0, history: 0, "HTTP API": 0, "HTTP API to history": 0 };
  for (const { received } of record.clients.flatMap((client) => client.connections)) {
    for (const emit of received.map(record.emitOf)) if (emit && !emit.unconfirmed) counts[sourceKindOf(emit)] += 1;
  }
  const count = (type) => record.entries(type).length;
  if (record.routed) counts["saved edits"] = record.documents?.edits.flat().length ?? 0;
  if (record.presence) counts["offline events"] = record.presence.events.filter(({ online }) => !online).length;
  if (record.newcomers.length > 0) counts["refusals by a broken worker"] = count("refused");
  return { ...counts, requests: count("handled"), "client acks": count("ack"), calls: count("returned") };
}

/** How often the situations arose that only some plans, and some timings, produce. */
export function situations(raw) {
  const record = indexed(raw);
  const closes = record.clients.flatMap((client) => client.connections.filter((connection) => record.endedGracefully(client, connection)));
  const checked = closes.filter((connection) => !hasLagged(record, connection));
  const count = (connections, holds) => connections.flatMap(({ sent }) => sent).filter(holds).length;
  return {
    "requests in flight at a graceful close": count(checked, ({ writtenAt, ack }) => writtenAt && ack === undefined),
    "closes not checked because the machine was too slow": closes.length - checked.length,
    "buffered requests": count(record.clients.flatMap(({ connections }) => connections), ({ buffered }) => buffered),
    "user switches": record.clients.filter(({ name }) => name.includes(".")).length,
    handovers: [...handovers(record)].length,
    "new clients refused": record.newcomers.reduce((sum, { refused }) => sum + refused, 0),
  };
}
