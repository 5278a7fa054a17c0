// Checks what new connections meet: no 503 in a short restart of the workers, and a broken worker only for its share of them.

import { nodesOf } from "./record.mjs";

/** A handshake must wait at least this long for a worker. */
const SHORT_RESTART_MS = 5000;

export function* handshakes(record, client) {
  for (const refusal of client.refusals) {
    const { from, at, node, status } = refusal;
    if (status !== 503 || at - from >= SHORT_RESTART_MS) continue;
    // A node refuses handshakes while it stops or starts.
    const isNodeDown = nodesOf(refusal).flatMap(record.faultsOf).some((fault) => record.stepAt(fault.from) === record.stepAt(at));
    if (!isNodeDown) yield { kind: "unavailable", at, text: `${node} replied 503 after ${Math.round(at - from)} ms` };
  }
}

export function* shares(record) {
  for (const { at, nodes, workers, total, refused } of record.newcomers) {
    // Each node assigns its own clients, and may round up.
    const share = nodes * Math.ceil(total / nodes / workers);
    if (refused > share) yield { kind: "over-share", at, text: `one broken worker of ${workers} refused ${refused} of ${total} new clients` };
  }
}
