// The charts of the overview, and the deploys and crashes that are marked in them.

/** @import { Entry, Point, Replies } from "./replies" */
import { Chart } from "./chart.js";
import { byId, element, update } from "./dom.js";
import { clock, number, percent, sum } from "./format.js";

const DEPLOYS_LISTED = 3;
/** The charts of a young cluster begin at its start, but cover at least this time. */
const SHORTEST_MS = 60_000;
/** Each node records a worker's link. Equal entries within this time are listed once. */
const SAME_DEPLOY_MS = 3000;

/**
 * By the `cause` of `starling_disconnects_total`, for which the node sends the titles.
 * @type {Record<string, string>}
 */
const COLOURS = {
  client: "grey",
  deploy: "violet",
  move: "lilac",
  crash: "red",
  exception: "orange",
  application: "blue",
  continuity: "olive",
  ping_timeout: "amber",
  network: "sky",
  slow_reader: "teal",
  limit: "pink",
};

const clients = new Chart(byId("charts"), { title: "Clients", format: number });
const events = new Chart(byId("charts"), { title: "Events per second", format: number });
const closes = new Chart(byId("charts"), { title: "Disconnects", format: number, isBars: true });
const loops = new Chart(byId("charts"), { title: "Event loop utilization", format: percent, tick: percent, top: 1 });

/**
 * @param {Replies["activity"]} activity
 * @param {{ changes: Entry[], hasWorkers: boolean }} context
 */
export function showActivity({ points, step_seconds: step, cause_titles: titles }, { changes, hasWorkers }) {
  const end = points.at(-1)?.time ?? Date.now();
  /** @type {[number, number]} */
  const range = [Math.min((points[0]?.time ?? end) - step * 1000, end - SHORTEST_MS), end];
  const frame = { times: points.map(({ time }) => time), range, step, marks: changes.map(({ time }) => Math.min(time, end)) };
  /** @type {(label: string, colour: string, value: (point: Point) => number | null) => import("./chart.js").Series} */
  const series = (label, colour, value) => ({ label, colour, values: points.map(value) });

  loops.hidden = !hasWorkers;
  loops.show(frame, [series("Busiest worker", "amber", (it) => it.utilization ?? null)]);
  const waiting = points.some((it) => it.waiting > 0) ? [series("Waiting to connect", "violet", (it) => it.waiting)] : [];
  clients.show(frame, [series("WebSocket", "teal", (it) => it.connections - it.polling), series("Polling", "amber", (it) => it.polling), ...waiting]);
  events.show(frame, [series("To clients", "blue", (it) => it.sent / step), series("From clients", "teal", (it) => it.received / step)]);
  const causes = Object.entries(titles).map(([cause, title]) => series(title, COLOURS[cause] ?? "grey", (it) => it.causes[cause] ?? 0));
  causes.push(series("Not classified", "grey", (it) => Math.max(sum(Object.values(it.closed)) - sum(Object.values(it.causes)), 0)));
  closes.show(frame, causes.filter(({ label, values }) => label === titles.client || values.some(Boolean)));
  listChanges("deploys", changes);
}

/**
 * Lists the latest deploys and crashes.
 * @param {string} id
 * @param {Entry[]} changes Oldest first.
 */
export function listChanges(id, changes) {
  const distinct = changes.filter((entry) => entry === changes.find(({ time, text }) => text === entry.text && entry.time - time < SAME_DEPLOY_MS));
  const latest = distinct.slice(-DEPLOYS_LISTED).reverse();
  update(byId(id), latest.map(({ time, kind, text }) => element("li", kind === "crash" ? "bad" : "", element("span", "quiet", clock(time)), text)));
}
