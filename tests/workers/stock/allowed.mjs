// The differences from a stock server that are allowed: the rows of applications.md and run.md in docs/reference, in their order.
// No entry may cover the handshake of a visitor whom a check of the application refuses.

import { PROXY } from "./visits.mjs";

/**
 * @typedef {object} Allowed
 * @property {string} name The row's subject.
 * @property {string} shownBy A scenario that fails if the difference does not occur.
 * @property {RegExp} path
 * @property {(stock: any, ours: any) => boolean} holds
 */

const added = (stock) => stock === undefined;
const missing = (_, ours) => ours === undefined;
/** @param {unknown[]} values */
const becomes = (...values) => (_, ours) => values.includes(ours);

/** @type {Allowed[]} */
const RUN = [
  { name: "Forwarding headers", shownBy: "default options", path: /(body|request)\.headers\.(x-forwarded-(for|proto|host)|cdn-loop)$/, holds: added },
  {
    name: "A remote proxy that is not trusted",
    shownBy: "trust proxy",
    path: /(?<!trusted_proxies)\.remote proxy\..*\.(x-forwarded-(for|proto)|ip|protocol)$/,
    holds: becomes(PROXY, "http"),
  },
  {
    name: "A trusted proxy",
    shownBy: "trust proxy with trusted_proxies",
    path: /trusted_proxies\.(local|remote) proxy\..*\.(peer|address|encrypted|secure|protocol)$/,
    holds: becomes("203.0.113.5", true, "https"),
  },
  { name: "IPv4 addresses", shownBy: "a port for listen", path: /\.address$/, holds: (stock, ours) => stock === `::ffff:${ours}` },
  { name: "Later requests of a session", shownBy: "sessions and header events", path: /\.(post|poll)\.headers\.(x-.*|set-cookie|server)$/, holds: missing },
  { name: "A destroyed connection", shownBy: "a connection listener", path: /\.status$/, holds: (stock, ours) => stock === "closed" && ours >= 400 },
  {
    name: "The client bundle",
    shownBy: "default options",
    path: /\.bundles\.\w+\./,
    holds: (stock, ours) => typeof stock !== "number" || (stock >= 400 && ours >= 400),
  },
  { name: "Caching", shownBy: "Python: Uvicorn", path: /(?<!page)\.headers\.cache-control$/, holds: (stock, ours) => added(stock) && ours === "no-store" },
  {
    name: "A refused transport",
    shownBy: "only polling",
    path: /^(only polling\.upgrade|Python: only WebSocket.*\.handshake)\.(body|headers\.(content-type|server|access-control-allow-credentials))$/,
    holds: () => true,
  },
  { name: "The reply to a POST in Python", shownBy: "Python: Uvicorn", path: /^Python.*\.post\.(body|headers\.content-type)$/, holds: becomes("ok", "text/html") },
  { name: "The reply to an upgrade in Python", shownBy: "Python: Uvicorn", path: /^Python.*\.upgrade\.headers\.(access-control-.*|server)$/, holds: added },
  { name: "Compression of polls", shownBy: "default options", path: /\.poll\.headers\.content-encoding$/, holds: missing },
  { name: "Compression of WebSockets", shownBy: "cookie and compression", path: /\.upgrade\.headers\.sec-websocket-extensions$/, holds: missing },
  {
    name: "`cookie`",
    shownBy: "cookie and compression",
    path: /\.headers\.set-cookie$/,
    holds: (stock, ours) => String(stock) === String(ours).replace(/^route=[\w-]+/, "route=SID"),
  },
  { name: "`initialPacket`", shownBy: "initial packet", path: /^initial packet\.events$/, holds: (_, ours) => ours.length === 0 },
  { name: "Limits of a transport", shownBy: "timeouts", path: /^timeouts\.(upgradeTimeout|httpRequestBodyTimeout|maxBufferedChunks)$/, holds: becomes(false) },
  { name: "Exit status", shownBy: "SIGTERM with no handler", path: /\.exit$/, holds: (stock, ours) => /^SIG(TERM|INT)$/.test(stock) && ours === 0 },
  { name: "`reload` without a signal handler", shownBy: "reload with no handler", path: /^reload with no handler\.journal\.disconnect of/, holds: added },
  { name: "`reload` and saved state", shownBy: "reload with a goodbye", path: /^reload with .*\.journal\.loaded$/, holds: (_, ours) => String(ours) === "false,false" },
];

const ALSO_UNDER_START = ["Later requests of a session", "`cookie`", "Exit status", "`reload` without a signal handler", "`reload` and saved state"];

/** @type {Allowed[]} */
const START = [
  ...RUN.filter(({ name }) => ALSO_UNDER_START.includes(name)),
  {
    name: "Context of WebSocket compression",
    shownBy: "cookie and compression",
    path: /\.upgrade\.headers\.sec-websocket-extensions$/,
    holds: (stock, ours) => /^permessage-deflate/.test(stock) && /^permessage-deflate.*no_context_takeover/.test(ours),
  },
  { name: "A refused client of Engine.IO 3", shownBy: "default options", path: /\.old\.upgrade\.status$/, holds: (stock, ours) => stock === "closed" && ours === 400 },
  { name: "Limits of a POST", shownBy: "timeouts", path: /^timeouts\.(httpRequestBodyTimeout|maxBufferedChunks)$/, holds: becomes(false) },
  {
    name: "`server.trusted_proxies`",
    shownBy: "trust proxy with trusted_proxies",
    path: /^trust proxy with trusted_proxies\..*\.(x-forwarded-(for|proto|host)|cdn-loop|peer|address|encrypted|secure|protocol)$/,
    holds: (stock, ours) => added(stock) || ["203.0.113.5", true, "https"].includes(ours),
  },
];

/** The rows that each command's page lists. That of `run` refers to the other for the rows that they share. */
export const LISTED = { start: START, run: RUN.filter((entry) => !START.includes(entry)) };

export const ALLOWED = { start: START, run: RUN };

/** @param {Allowed} entry @param {import("./compare.mjs").Difference} difference */
export const allows = (entry, { path, stock, ours }) => entry.path.test(path) && entry.holds(stock, ours);
