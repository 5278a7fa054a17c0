// Checks the list of online users that the application has built from the events `online` and `offline`. Also checks
// that such an event occurs only for a user who was really disconnected, unless a process has just failed.
//
// record.presence  {offlineAfter, signIn, events: [{user, online, source, at}], comparisons: [{at, missing, extra}], visitors}, where
//                  a visitor is like a client, one for each tab. It is absent if the trial has no presence

import { LINK_ENDS, indexBy } from "./record.mjs";

/** How long after a crash or a freeze the nodes may still repeat events. */
const REPEATS_MS = 15_000;
/**
 * With `resume`, the disconnect reason of a socket that moves to another worker, or of the temporary copy on which the
 * new worker tests its middleware. In both cases the user stays online.
 */
const MOVE_REASON = "server shutting down";

/** When the worker that admitted a socket saw it disconnect. Infinity if the socket has moved, or the worker was killed. */
function endOf(record, { id, source, at }) {
  const isEnd = (entry) => entry.source === source && entry.at >= at && !(record.resume && entry.reason === MOVE_REASON);
  return record.disconnectsOf(id).find(isEnd)?.at ?? Infinity;
}

/**
 * The periods in which a tab's connections kept its user online. They use the application's timestamps, because the
 * clients' process can lag.
 * The client's own disconnect time is used if it is earlier, as after a silent loss of its network, or if no worker has
 * recorded one.
 */
function* periodsOf(record, tab) {
  for (const [index, { id, at, endedAt = Infinity }] of tab.connections.entries()) {
    // A recovered socket has the id of its earlier connections.
    const since = tab.connections[index - 1]?.endedAt ?? -Infinity;
    const admissions = record.admissionsOf(tab.name).filter((entry) => entry.id === id && entry.at > since && entry.at <= endedAt);
    // Skip the admissions of attempts that the client gave up, and the later ones that come from moves between workers.
    const first = admissions.findLast((entry, n) => entry.at <= at && (n === 0 || endOf(record, admissions[n - 1]) <= entry.at));
    const end = Math.min(endedAt, first ? endOf(record, admissions.at(-1)) : Infinity);
    const admittedAt = first?.at ?? at;
    const start = record.presence.signIn === "event" ? record.signInsOf(id).find((entry) => entry.at >= admittedAt)?.at : admittedAt;
    if (start <= end) yield { at: start, end };
  }
}

/** The periods in which none of a user's tabs was connected. */
function* absences(record, tabs) {
  const periods = tabs.flatMap((tab) => [...periodsOf(record, tab)]);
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
