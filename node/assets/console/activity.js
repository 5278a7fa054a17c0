// The charts of the overview, and the deploys and crashes that are marked in them.

/** @import { Entry, Point, Replies } from "./replies" */
import { Chart } from "./chart.js";
import { byId, element, update } from "./dom.js";
import { clock, duration, number, sum } from "./format.js";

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
const blocked = new Chart(byId("charts"), { title: "Workers blocked", format: duration, tick: (ms) => `${number(ms / 1000)} s`, top: 400, isBars: true });

/**
 * @param {Replies["activity"]} activity
 * @param {{ changes: Entry[], hasWorkers: boolean }} context
 */
export function showActivity({ points, step_seconds: step, cause_titles: titles }, { changes, hasWorkers }) {
  const end = points.at(-1)?.time ?? Date.now();
  /** @type {[number, number]} */
  const range = [Math.min((points[0]?.time ?? end) - step * 1000, end - SHORTEST_MS), end];
  const frame = { times: points.map(({ time }) => time), range, marks: changes.map(({ time }) => Math.min(time, end)) };
  /** @type {(label: string, colour: string, value: (point: Point) => number) => import("./chart.js").Series} */
  const series = (label, colour, value) => ({ label, colour, values: points.map(value) });

  blocked.hidden = !hasWorkers;
  blocked.show(frame, [series("Event loops, in total", "amber", (it) => it.blocked_ms)]);
  const waiting = points.some((it) => it.waiting > 0) ? [series("Waiting to connect", "violet", (it) => it.waiting)] : [];
  clients.show(frame, [series("WebSocket", "teal", (it) => it.connections - it.polling), series("Polling", "amber", (it) => it.polling), ...waiting]);
  events.show(frame, [series("To clients", "blue", (it) => it.sent / step), series("From clients", "teal", (it) => it.received / step)]);
  const causes = Object.entries(titles).map(([cause, title]) => series(title, COLOURS[cause] ?? "grey", (it) => it.causes[cause] ?? 0));
  causes.push(series("Not classified", "grey", (it) => Math.max(sum(Object.values(it.closed)) - sum(Object.values(it.causes)), 0)));
  closes.show(frame, causes.filter(({ label, values }) => label === titles.client || sum(values) > 0));

  const distinct = changes.filter((entry) => entry === changes.find(({ time, text }) => text === entry.text && entry.time - time < SAME_DEPLOY_MS));
  const latest = distinct.slice(-DEPLOYS_LISTED).reverse();
  update(byId("deploys"), latest.map(({ time, kind, text }) => element("li", kind === "crash" ? "bad" : "", element("span", "quiet", clock(time)), text)));
}
