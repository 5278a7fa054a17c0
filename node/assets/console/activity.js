// The charts of the overview, and the deploys that are marked in them.

/** @import { Entry, Point, Replies } from "./replies" */
import { Chart } from "./chart.js";
import { byId, element, update } from "./dom.js";
import { clock, duration, number, sum } from "./format.js";

const DEPLOYS_LISTED = 3;
/** The charts of a young cluster begin at its start, but cover at least this time. */
const SHORTEST_MS = 60_000;
/** Each node records a worker's link. Equal entries within this time are listed once. */
const SAME_DEPLOY_MS = 3000;

/** Groups of the `reason` of `starling_connections_closed_total`. The last one takes all others. */
const CAUSES = [
  { label: "Client left", colour: "grey", reasons: ["transport_close", "client_close"] },
  { label: "Deploy, drain or move", colour: "violet", reasons: ["rebalanced", "draining"] },
  { label: "Closed by the server", colour: "blue", reasons: ["server_close", "unauthorized"] },
  { label: "Ping timeout", colour: "amber", reasons: ["ping_timeout"] },
  { label: "Transport error", colour: "red", reasons: ["transport_error"] },
  { label: "Slow reader", colour: "teal", reasons: ["slow_consumer"] },
  { label: "Limit or invalid packet", colour: "pink", reasons: [] },
];

/** @param {string} reason */
const causeOf = (reason) => CAUSES.find(({ reasons }) => reasons.includes(reason)) ?? CAUSES.at(-1);

const clients = new Chart(byId("charts"), { title: "Clients", format: number });
const events = new Chart(byId("charts"), { title: "Events per second", format: number });
const closes = new Chart(byId("charts"), { title: "Disconnects", format: number, isBars: true });
const blocked = new Chart(byId("charts"), { title: "Workers blocked", format: duration, tick: (ms) => `${number(ms / 1000)} s`, top: 400, isBars: true });

/**
 * @param {Replies["activity"]} activity
 * @param {{ deploys: Entry[], hasWorkers: boolean }} context
 */
export function showActivity({ points, step_seconds: step }, { deploys, hasWorkers }) {
  const end = points.at(-1)?.time ?? Date.now();
  /** @type {[number, number]} */
  const range = [Math.min((points[0]?.time ?? end) - step * 1000, end - SHORTEST_MS), end];
  const frame = { times: points.map(({ time }) => time), range, marks: deploys.map(({ time }) => Math.min(time, end)) };
  /** @type {(label: string, colour: string, value: (point: Point) => number) => import("./chart.js").Series} */
  const series = (label, colour, value) => ({ label, colour, values: points.map(value) });

  blocked.hidden = !hasWorkers;
  blocked.show(frame, [series("Event loops, in total", "amber", (it) => it.blocked_ms)]);
  const waiting = points.some((it) => it.waiting > 0) ? [series("Waiting to connect", "violet", (it) => it.waiting)] : [];
  clients.show(frame, [series("WebSocket", "teal", (it) => it.connections - it.polling), series("Polling", "amber", (it) => it.polling), ...waiting]);
  events.show(frame, [series("To clients", "blue", (it) => it.sent / step), series("From clients", "teal", (it) => it.received / step)]);
  const causes = CAUSES.map((cause) =>
    series(cause.label, cause.colour, (it) => sum(Object.entries(it.closed).map(([reason, count]) => (causeOf(reason) === cause ? count : 0)))),
  );
  closes.show(frame, causes.filter(({ values }, index) => index === 0 || sum(values) > 0));

  const distinct = deploys.filter((entry) => entry === deploys.find(({ time, text }) => text === entry.text && entry.time - time < SAME_DEPLOY_MS));
  const latest = distinct.slice(-DEPLOYS_LISTED).reverse();
  update(byId("deploys"), latest.map(({ time, text }) => element("li", "", element("span", "quiet", clock(time)), text)));
}
