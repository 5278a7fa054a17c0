// The console: selects the view from the URL's fragment, and refreshes it while the tab is visible.
//
// Invariants: it only reads; the replies of a refresh are dropped if a later one has begun.

import { showActivity } from "./activity.js";
import { get, KeyError, setKey } from "./api.js";
import { showCluster } from "./cluster.js";
import { latestOfEach, showMatches, showTimeline } from "./connections.js";
import { byId, control, element, update } from "./dom.js";
import { showEvents } from "./events.js";
import { showUnhandled } from "./faults.js";
import { summarize } from "./problems.js";
import { currentSearch, fragment, parameters, route, showSearch } from "./search.js";

/** @typedef {{ missing: string[], show: (hasWorkers: boolean) => void }} Loaded */

const REFRESH_MS = 2000;

let [refreshes, timer, isPaused] = [0, 0, false];

/** @returns {Promise<Loaded>} */
async function loadOverview() {
  const seconds = control("period").value;
  /** @param {string} kind */
  const entriesOf = async (kind) => (await get("trace", { kind, since: `${seconds}s` })).entries;
  const [activity, events, deploys, crashes, unhandled] = await Promise.all([
    get("activity", { seconds }),
    get("events", { total: control("event-total").value }),
    entriesOf("deploy"),
    entriesOf("crash"),
    entriesOf("unhandled"),
  ]);
  return {
    missing: [...new Set([...activity.missing_nodes, ...events.missing_nodes])],
    show(hasWorkers) {
      showActivity(activity, { changes: [...deploys, ...crashes].sort((a, b) => a.time - b.time), hasWorkers });
      showEvents(events);
      showUnhandled(unhandled);
    },
  };
}

/** @returns {Promise<Loaded>} */
async function loadConnections() {
  const [wanted, hash] = [currentSearch(), location.hash];
  const matches = await get("trace", { ...parameters(wanted), kind: control("kind").value });
  const first = wanted.search ? latestOfEach(matches.entries, wanted.at).find((entry) => entry.connection) : undefined;
  const connection = route().get("connection") ?? first?.connection;
  const timeline = connection ? await get("trace", { connection }) : undefined;
  return {
    missing: matches.missing_nodes,
    show() {
      // The timeline stays with this connection when a newer one matches.
      if (connection && !route().has("connection") && location.hash === hash) history.replaceState(null, "", fragment(wanted, connection));
      showMatches(matches, wanted, connection);
      showTimeline(timeline?.entries);
    },
  };
}

/** @param {string} view */
function showView(view) {
  for (const id of ["overview", "connections", "sign-in"]) byId(id).hidden = id !== view;
  for (const id of ["overview", "connections"]) byId(`to-${id}`).ariaCurrent = `${id === view}`;
}

/** @type {(verdict: string, tone: string, problems?: string[]) => void} */
function showVerdict(verdict, tone, problems = []) {
  // A screen reader announces each write.
  if (byId("verdict").textContent !== verdict) Object.assign(byId("verdict"), { textContent: verdict, className: `state ${tone}` });
  document.body.classList.toggle("stale", tone === "bad");
  update(byId("problems"), problems.map((problem) => element("li", "", problem)));
}

/** @param {KeyError} error */
function requestKey({ message }) {
  showView("sign-in");
  showVerdict("Locked", "");
  byId("key-error").textContent = message;
  byId("key").focus();
}

async function refresh() {
  clearTimeout(timer);
  const [own, view] = [++refreshes, route().has("search") ? "connections" : "overview"];
  const loading = view === "overview" ? loadOverview() : loadConnections();
  // A node that waits for its peers reports the cluster, and refuses the other calls.
  const [status, loaded] = await Promise.allSettled([get("status"), loading]);
  if (own !== refreshes) return;
  if (status.status === "rejected" && status.reason instanceof KeyError) return requestKey(status.reason);
  if (!isPaused && !document.hidden) timer = setTimeout(refresh, REFRESH_MS);
  if (status.status === "rejected") return showVerdict("Offline", "bad", [status.reason.message]);
  showView(view);
  showCluster(status.value);
  const { verdict, tone, sentences } = summarize(status.value);
  if (loaded.status === "rejected") {
    sentences.push(loaded.reason.message);
  } else {
    const { show, missing } = loaded.value;
    show(status.value.workers.enabled);
    if (missing.length > 0) sentences.push(`This page lacks the data of ${missing.join(", ")}.`);
  }
  if (isPaused && sentences.length === 0) showVerdict("Paused", "");
  else showVerdict(verdict, tone, sentences);
}

async function navigate() {
  showSearch();
  await refresh();
  if (route().has("connection")) byId("detail").scrollIntoView({ block: "nearest" });
}

byId("sign-in").addEventListener("submit", (event) => {
  event.preventDefault();
  setKey(control("key").value.trim());
  control("key").value = "";
  void refresh();
});
byId("pause").addEventListener("click", () => {
  isPaused = !isPaused;
  byId("pause").textContent = isPaused ? "Resume" : "Pause";
  void refresh();
});
document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target instanceof HTMLInputElement) return;
  event.preventDefault();
  byId("search").focus();
});
for (const id of ["period", "event-total", "kind"]) byId(id).addEventListener("change", refresh);
document.addEventListener("visibilitychange", () => document.hidden || isPaused || refresh());
/** `starling console` prints a link with the key, which must not stay in the address bar. */
function open() {
  const key = route().get("key");
  if (key) {
    setKey(key);
    history.replaceState(null, "", location.pathname);
  }
  return navigate();
}
addEventListener("hashchange", open);
void open();
