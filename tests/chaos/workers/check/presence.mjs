// Checks the list that the application has built from `online` and `offline`, and that only a user's own change causes an event.
//
// record.presence  {offlineAfter, events: [{user, online, source, at}], comparisons: [{at, missing, extra}], visitors}, where a visitor
//                  is like a client, one for each tab. It is absent if the trial has no presence

import { LINK_ENDS, indexBy } from "./record.mjs";
import { hasLagged } from "./requests.mjs";

/** How long after a crash or a freeze the nodes may still repeat events. */
const REPEATS_MS = 15_000;

/** When a connection ended. If the clients' process was too slow to notice that in time, it is the start of the fault that ended it. */
function endOf(record, tab, connection) {
  if (connection.endedAt === undefined) return Infinity;
  const cause = hasLagged(record, connection) ? record.causeOfEnd(tab, connection) : undefined;
  return cause?.from ?? connection.endedAt;
}

/** The periods in which none of a user's tabs was connected. */
function* absences(record, tabs) {
  const periods = tabs.flatMap((tab) => tab.connections.map((connection) => ({ at: connection.at, end: endOf(record, tab, connection) })));
  let from = -Infinity;
  for (const { at, end } of periods.sort((a, b) => a.at - b.at)) {
    if (at > from) yield { from, to: at };
    from = Math.max(from, end);
  }
  if (from < Infinity) yield { from, to: Infinity };
}

/** Whether a process has crashed or frozen since the list was last compared, so that any event may be true or repeated. */
function isAfterFailure({ faults, presence: { comparisons } }, time) {
  const since = Math.min(comparisons.findLast(({ at }) => at <= time)?.at ?? -Infinity, time - REPEATS_MS);
  return faults.some(({ kind, from, to }) => [...LINK_ENDS, "freeze"].includes(kind) && from <= time && to >= since);
}

export function* presence(record) {
  if (!record.presence) return;
  const { offlineAfter, events, comparisons, visitors } = record.presence;
  const eventsOf = indexBy(events, ({ user }) => user);
  for (const { at, missing, extra } of comparisons) {
    const last = (user) => eventsOf(user).filter((event) => event.at <= at).slice(-3).map((event) => textOf(record, event)).join("; ") || "no event";
    for (const user of missing) yield { kind: "not-listed", at, text: `${user} is connected, but not in the list: ${last(user)}` };
    for (const user of extra) yield { kind: "ghost", at, text: `${user} is in the list, but not connected: ${last(user)}` };
  }
  const tabsOf = indexBy([...record.clients, ...visitors], ({ name }) => name);
  for (const event of events) {
    const { user, at } = event;
    // The new clients that test a broken worker have no record.
    if (tabsOf(user).length === 0 || isAfterFailure(record, at)) continue;
    const since = comparisons.findLast((comparison) => comparison.at <= at)?.at ?? -Infinity;
    const explains = ({ from, to }) => to - from >= offlineAfter - record.inFlight && from <= at && to + record.inFlight >= since;
    if (![...absences(record, tabsOf(user))].some(explains)) yield { kind: "needless-event", at, text: `${user}, who had not left: ${textOf(record, event)}` };
  }
}

const textOf = (record, { online, source, at }) => `${online ? "online" : "offline"} in ${source} at ${record.time(at)}`;
