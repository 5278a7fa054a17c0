// Checks the calls of workers: no failure of a node makes one reject or hang, and no callback gets another's ack.

import { indexBy, labelOf } from "./record.mjs";

const CALL_MS = 2000;
/** A history call may wait for a failover. */
const HISTORY_MS = 20_000;

export function* calls(record) {
  const returns = indexBy(record.entries("returned"), labelOf);
  const workers = new Set(record.entries("call").map(({ source }) => source));
  for (const call of record.entries("call")) {
    const { source, method, at } = call;
    const [returned] = returns(labelOf(call));
    const end = returned?.at ?? record.end;
    const deadline = at + (method === "history" ? HISTORY_MS : CALL_MS) + record.inFlight;
    // A call depends on its own worker and, except for history, on the replies of the others.
    const affects = ({ kind, target }) => target === source || (method !== "history" && kind !== "stop" && workers.has(target));
    if (record.faults.some((fault) => affects(fault) && fault.from <= Math.min(end, deadline) && at <= fault.to + record.inFlight)) continue;
    const text = `${source}: ${returned ? (returned.error ?? "resolved") : "still pending"} after ${Math.round(end - at)} ms`;
    if (returned?.error) yield { kind: "call-rejected", about: method, at, text };
    else if (end > deadline) yield { kind: "call-hung", about: method, at, text };
  }
  for (const { at, expected, value } of record.entries("ack")) {
    if (value !== expected) yield { kind: "wrong-ack", at, text: `the callback of ${expected} got the ack of ${value}` };
  }
}
