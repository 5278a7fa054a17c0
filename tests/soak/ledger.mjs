// Checks a long trial in rounds with the checker of the worker trial, and keeps only the last minutes of its record.

import { check } from "../chaos/workers/check.mjs";
import { labelOf } from "../chaos/workers/check/record.mjs";

/** How long an event or an ack may take before it counts as lost. */
const SETTLE_MS = 30_000;
/** How long a time stays under check after its first round, so that a late duplicate is found. */
const RECHECK_MS = 60_000;
/** What precedes the checked time by this much is kept, because it explains what follows. */
const CONTEXT_MS = 30_000;

const keyOf = ({ kind, about, at, client }) => [kind, about, at, client?.name].join();

/** Removes the other items from a list in place. */
function retain(list, keeps) {
  let length = 0;
  for (const item of list) if (keeps(item)) list[length++] = item;
  list.length = length;
}

export class Ledger {
  #journal = [];
  #visitors = [];
  #checkedUntil = -Infinity;
  /** The keys of the violations that the previous round found. */
  #known = new Set();

  /** Adds entries that were taken from the trial's journal. */
  append(entries) {
    this.#journal = this.#journal.concat(entries);
  }

  /** Adds the record of a client that the trial does not have. Its owner sets `leftAt` when it leaves. */
  addVisitor(record) {
    this.#visitors.push(record);
  }

  /** The trial's snapshot, with what the ledger holds. */
  record(snapshot) {
    return { ...snapshot, journal: this.#journal.concat(snapshot.journal), clients: [...snapshot.clients, ...this.#visitors] };
  }

  /** Returns the violations that no earlier round returned. Unless the traffic has drained, the checker's latest ones wait for the next. */
  check(record, hasDrained = false) {
    const [from, until] = [this.#checkedUntil - RECHECK_MS, hasDrained ? Infinity : record.end - SETTLE_MS];
    const found = check(record).filter((violation) => violation.at >= from && (violation.at < until || record.failures.includes(violation)));
    const added = found.filter((violation) => !this.#known.has(keyOf(violation)));
    [this.#checkedUntil, this.#known] = [until, new Set(found.map(keyOf))];
    return added;
  }

  /** Removes what no later round needs, also from the lists of the trial and its clients. */
  trim(record) {
    const horizon = this.#checkedUntil - RECHECK_MS - CONTEXT_MS;
    const isRecent = ({ at }) => at >= horizon;
    for (const list of [record.faults, record.lags]) retain(list, ({ to }) => to >= horizon);
    retain(this.#visitors, ({ leftAt = Infinity }) => leftAt >= horizon);
    // An event that arrived late goes with its emit, once it has been checked.
    const removed = new Set(this.#journal.filter((entry) => entry.type === "emit" && !isRecent(entry)).map(labelOf));
    const isNeeded = (event) => isRecent(event) && (event.at >= this.#checkedUntil || !removed.has(labelOf(event)));
    for (const { connections, refusals } of record.clients) {
      // A client that is offline continues from its last connection.
      const last = connections.at(-1);
      retain(connections, (connection) => connection === last || (connection.endedAt ?? Infinity) >= horizon);
      for (const list of [refusals, ...connections.map(({ sent }) => sent)]) retain(list, isRecent);
      for (const { received } of connections) retain(received, isNeeded);
    }
    // The next admission of a session is compared with its previous one, however old that is.
    const ids = new Set(record.clients.flatMap(({ connections }) => connections.map(({ id }) => id)));
    const old = this.#journal.filter((entry) => entry.type === "connection" && !isRecent(entry) && ids.has(entry.id));
    const latest = new Map(old.sort((a, b) => a.at - b.at).map((entry) => [entry.id, entry]));
    retain(this.#journal, (entry) => isRecent(entry) || latest.get(entry.id) === entry);
  }
}
