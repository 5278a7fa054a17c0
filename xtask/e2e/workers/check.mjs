// Finds the violations in the record of a trial. A violation is `{kind, at, text}`, and may have `about` and `client`.

import { calls } from "./check/calls.mjs";
import { deliveries, historyOrder, sourceKindOf } from "./check/deliveries.mjs";
import { indexed } from "./check/record.mjs";
import { requests } from "./check/requests.mjs";
import { admissions, connections } from "./check/sessions.mjs";

/** What even the released version, which cannot resume, must not do while it is replaced. */
const NEVER = ["exit", "stuck", "foreign", "handled-twice", "handled-out-of-order", "wrong-ack"];
const MISSING = ["lost", "not-handled", "no-ack"];

export function check(raw) {
  const record = indexed(raw);
  const found = [...record.failures, ...calls(record), ...historyOrder(record)];
  for (const client of record.clients) {
    for (const find of [connections, admissions, deliveries, requests]) {
      for (const violation of find(record, client)) found.push({ client, ...violation });
    }
  }
  const isMixed = (at) => record.stepAt(at).mixed || record.stepAt(at + record.inFlight).mixed;
  return found.filter(({ kind, at }) => NEVER.includes(kind) || !isMixed(at)).sort((a, b) => a.at - b.at);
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
  return { ...counts, requests: count("handled"), "client acks": count("ack"), calls: count("returned") };
}
