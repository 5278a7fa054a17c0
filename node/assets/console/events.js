// The table of events by name, with the failing ones first, and then the slowest.

/** @import { Durations, EventRow, Replies, StoredName } from "./replies" */
/** @typedef {import("./table.js").Column<EventRow>} Column */
import { control, element } from "./dom.js";
import { bytes, duration, NONE, number, sum } from "./format.js";
import { Table } from "./table.js";

const OTHER = "(other)";
const OTHER_HINT = "Names without a handler of their own, and names beyond the limits";
/** Bucket n holds the times up to 2ⁿ ms, and the last one all longer times. */
const LAST_BUCKET = 12;

/** @param {number} ms */
const tone = (ms) => (ms > 1024 ? "bad" : ms > 128 ? "warn" : "");
const none = () => element("span", "quiet", NONE);

/** @param {Durations} times */
const meanMs = ({ buckets, micros }) => (sum(buckets) > 0 ? micros / sum(buckets) / 1000 : -1);

/** @param {Durations} times */
function p99Bucket({ buckets }) {
  let seen = 0;
  return buckets.findIndex((count) => (seen += count) > 0 && seen >= 0.99 * sum(buckets));
}

/** @param {number} bucket */
const bound = (bucket) => (bucket === LAST_BUCKET ? "> 2 s" : `≤ ${duration(2 ** bucket)}`);

/** @param {EventRow} row */
const slowest = ({ handler, received, sent }) => [handler, received.acks, sent.acks].reduce((a, b) => (meanMs(b) > meanMs(a) ? b : a));

/** @param {Durations} times */
function histogram({ buckets }) {
  if (sum(buckets) === 0) return none();
  const bars = buckets.map((count, bucket) => {
    const bar = element("i", count > 0 ? tone(2 ** bucket) || "good" : "");
    if (count > 0) bar.style.height = `${15 + (85 * count) / Math.max(...buckets)}%`;
    return bar;
  });
  const title = buckets.flatMap((count, bucket) => (count > 0 ? `${bound(bucket)}: ${number(count)}` : [])).join("\n");
  return Object.assign(element("span", "histogram", ...bars), { role: "img", title });
}

/** @type {(title: string, hint: string, key: (row: EventRow) => number, format: (value: number) => string) => Column} */
const amount = (title, hint, key, format) => ({ title, hint, key, cell: (row) => (key(row) > 0 ? format(key(row)) : none()) });

/** @type {(title: string, hint: string, of: (row: EventRow) => Durations) => Column} */
const mean = (title, hint, of) => ({
  title,
  hint,
  key: (row) => meanMs(of(row)),
  cell(row) {
    const ms = meanMs(of(row));
    return ms < 0 ? none() : element("span", `time ${tone(ms)}`, duration(ms));
  },
});

/** @type {(title: string, of: (row: EventRow) => Durations) => Column} */
const p99 = (title, of) => ({
  title,
  hint: "99 % took no longer",
  key: (row) => p99Bucket(of(row)),
  cell(row) {
    const bucket = p99Bucket(of(row));
    return bucket < 0 ? none() : element("span", `time ${tone(2 ** bucket)}`, bound(bucket));
  },
});

/** @param {EventRow} row */
const name = ({ event }) => Object.assign(element("code", event === OTHER ? "quiet" : "", event), { title: event === OTHER ? OTHER_HINT : event });

/** @type {{ label: string, title: string, tone: string, count: (row: EventRow) => number }[]} */
const FAULTS = [
  { label: "failed", title: "Its handler did not catch an exception", tone: "bad", count: (row) => row.exceptions },
  { label: "no handler", title: "The application has no handler for it", tone: "warn", count: (row) => row.unhandled },
  { label: "no ack", title: "The application sent no ack within 10 s", tone: "warn", count: (row) => row.received.overdue_acks },
  { label: "no client's ack", title: "The client sent no ack within 10 s", tone: "warn", count: (row) => row.sent.overdue_acks },
];

/** @param {EventRow} row */
const faultsOf = (row) => FAULTS.filter(({ count }) => count(row) > 0);

/** @param {EventRow} row */
const marks = (row) =>
  faultsOf(row).map(({ label, title, tone, count }) => Object.assign(element("span", `fault ${tone}`, `${label}: ${number(count(row))}`), { title }));

const REPLAY = { flag: "replay", state: "replayed", effect: "Its broadcasts are stored for clients that join later" };
const RETAIN = { flag: "retain", state: "retained", effect: "Its newest broadcast in each room is sent at every join" };

/**
 * The event names that are listed in `--replay` or `--retain`, each with its status.
 * @type {Map<string, typeof REPLAY & StoredName>}
 */
let replayed = new Map();

/** @param {EventRow} row */
function replayMark({ event }) {
  /** @type {(tone: string, label: string, title: string) => HTMLElement[]} */
  const mark = (tone, label, title) => [Object.assign(element("span", `fault ${tone}`, label), { title })];
  const stored = replayed.get(event);
  if (!stored) return [];
  const { flag, state, effect, active, sent, similar } = stored;
  if (!active) return mark("warn", `${flag} waits`, `It begins when all instances have this name in --${flag}`);
  if (sent) return mark("good", state, effect);
  if (similar === undefined) return mark("", `${state}, none sent yet`, `${effect}. No client has received one since the start`);
  return mark("warn", `${state}, but clients get "${similar}"`, `No client has received an event of this name since the start. Check its spelling in --${flag}`);
}

/** The row of a name that was not used. @param {string} event @returns {EventRow} */
function unused(event) {
  const handler = { buckets: [], micros: 0 };
  const flow = { count: 0, bytes: 0, acks: handler, overdue_acks: 0 };
  return { event, received: flow, sent: flow, handler, unhandled: 0, exceptions: 0 };
}

/** @type {Table<EventRow>} */
const table = new Table("events", [
  { title: "Event", isText: true, key: (row) => row.event, cell: (row) => element("span", "", name(row), ...replayMark(row), ...marks(row)) },
  amount("Received", "Events from clients", (row) => row.received.count, number),
  amount("Bytes in", "Before compression", (row) => row.received.bytes, bytes),
  amount("Sent", "Events to clients, once per recipient", (row) => row.sent.count, number),
  amount("Bytes out", "Before compression", (row) => row.sent.bytes, bytes),
  mean("Handler", "Mean running time of a handler, including what it awaits", (row) => row.handler),
  p99("Handler p99", (row) => row.handler),
  mean("Ack", "Mean time from a client's event to the application's ack", (row) => row.received.acks),
  p99("Ack p99", (row) => row.received.acks),
  mean("Client's ack", "Mean time from a sent event to the client's ack", (row) => row.sent.acks),
  { title: "1 ms to 2 s", hint: "The distribution of the slowest of these times", cell: (row) => histogram(slowest(row)) },
]);

/** @type {EventRow[]} */
let rows = [];

function render() {
  const filter = control("event-filter").value.toLowerCase();
  const whenEmpty = rows.length > 0 ? "No event name contains this text." : "No events in this period. They appear when clients send or receive them.";
  table.show(rows.filter(({ event }) => event.toLowerCase().includes(filter)), whenEmpty);
}

control("event-filter").addEventListener("input", render);

/** @param {Replies["events"]} reply */
export function showEvents({ events: used, replayed: names = [], retained = [] }) {
  replayed = new Map();
  for (const name of names) replayed.set(name.event, { ...REPLAY, ...name });
  for (const name of retained) replayed.set(name.event, { ...RETAIN, ...name });
  const events = used.concat([...replayed.keys()].filter((event) => !used.some((row) => row.event === event)).map(unused));
  // Similar times rank equally, so that the rows do not change places at each refresh.
  /** @param {EventRow} row */
  const rank = (row) => Math.floor(Math.log2(Math.max(meanMs(slowest(row)), 1)));
  rows = events.toSorted((a, b) => faultsOf(b).length - faultsOf(a).length || rank(b) - rank(a) || b.received.count + b.sent.count - a.received.count - a.sent.count);
  render();
}
