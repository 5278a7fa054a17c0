// The differences from a stock server that are allowed: the rows of docs/reference/applications.md, in their order.
// No entry may cover the handshake of a visitor whom a check of the application refuses.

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
export const ALLOWED = [
  { name: "Later requests of a session", shownBy: "sessions and header events", path: /\.(post|poll)\.headers\.(x-.*|set-cookie|server)$/, holds: missing },
  {
    name: "`cookie`",
    shownBy: "cookie and compression",
    path: /\.headers\.set-cookie$/,
    holds: (stock, ours) => String(stock) === String(ours).replace(/^route=[\w-]+/, "route=SID"),
  },
  { name: "Exit status", shownBy: "SIGTERM with no handler", path: /\.exit$/, holds: (stock, ours) => /^SIG(TERM|INT)$/.test(stock) && ours === 0 },
  { name: "`reload` without a signal handler", shownBy: "reload with no handler", path: /^reload with no handler\.journal\.disconnect of/, holds: added },
  { name: "`reload` and saved state", shownBy: "reload with a goodbye", path: /^reload with .*\.journal\.loaded$/, holds: (_, ours) => String(ours) === "false,false" },
  {
    name: "A disconnect after the stop signal",
    shownBy: "restart with disconnected sockets",
    path: / with disconnected sockets\.reason$/,
    holds: (stock, ours) => stock === "io server disconnect" && ours === "transport close",
  },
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

/** @param {Allowed} entry @param {import("./compare.mjs").Difference} difference */
export const allows = (entry, { path, stock, ours }) => entry.path.test(path) && entry.holds(stock, ours);
