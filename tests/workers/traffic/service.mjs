// An application under `starling start`, and the crowds and floods that visit it.

import { once } from "node:events";
import net from "node:net";
import { starling } from "../../support/cluster.mjs";
import { server } from "../start/harness.mjs";

/** @typedef {import("../start/harness.mjs").Application} Application */

/** The delays of an unconfigured client, which the harness would shorten. */
export const STOCK_DELAYS = { reconnectionDelay: 1000, reconnectionDelayMax: 5000 };
/** Code that lets the connections of a flood outlast a test. */
export const KEEPS_ALIVE = "http.keepAliveTimeout = io.engine.opts.pingTimeout = 600_000; io.connectTimeout(600_000);";
export const PAGE_REQUEST = "GET / HTTP/1.1\r\nHost: site\r\n\r\n";
export const WEBSOCKET_REQUEST =
  "GET /socket.io/?EIO=4&transport=websocket HTTP/1.1\r\nHost: site\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n" +
  "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
const BATCH = 50;

/**
 * Starts the plain server with `code`, and waits for its page. With no `words` it is a stock server.
 * @param {Application} app @param {string} code
 * @param {{ words?: string[], variables?: Record<string, string | number>, launcher?: string[] }} [options]
 */
export async function serve(app, code, { words = ["start"], variables = {}, launcher = [] } = {}) {
  app.write("server.cjs", server(code));
  const command = [...launcher, ...(words.length > 0 ? [starling(), ...words, "--"] : []), "node", "server.cjs"];
  app.spawn(command, { PORT: app.port, STARLING_SERVER__ADMIN_LISTEN: `127.0.0.1:${app.port + 1}`, STARLING_ADMIN__OPEN: "true", ...variables });
  await app.until(async () => (await app.page().catch(() => "")) === "200 page");
}

/** @param {Application} app @param {string} name without the prefix @returns {Promise<number>} */
export async function metric(app, name) {
  const lines = (await (await fetch(`${app.admin[1]}/metrics`)).text()).split("\n");
  const line = lines.find((each) => each.startsWith(`starling_${name} `));
  return Number(line?.split(" ").at(-1));
}

/** Connects WebSocket clients in batches. @param {Application} app @param {number} count @param {object} [options] */
export async function crowd(app, count, options = {}) {
  const clients = [];
  while (clients.length < count) {
    const length = Math.min(BATCH, count - clients.length);
    const batch = Array.from({ length }, () => app.client({ transports: ["websocket"], ...options }));
    await app.until(() => batch.every((client) => client.connected));
    clients.push(...batch);
  }
  return clients;
}

/**
 * Opens connections from one address and leaves them open. Each sends `request`, or its result if it is a function. A
 * socket's `status` is the HTTP status of its response. It may be missing if the connection was closed first, or if
 * `awaitsResponse` is false.
 * @param {Application} app
 * @param {{ count: number, from: string, request: string | (() => string), awaitsResponse?: boolean }} options
 * @returns {Promise<(net.Socket & { status?: number })[]>}
 */
export async function flood(app, { count, from, request, awaitsResponse = true }) {
  const open = async () => {
    const socket = net.connect({ host: "127.0.0.1", port: app.port, localAddress: from });
    // A connection that the node sheds may be reset.
    socket.on("error", () => {}).once("data", (head) => (socket.status = Number(String(head).split(" ")[1])));
    socket.write(typeof request === "string" ? request : request());
    await Promise.any([once(socket, awaitsResponse ? "data" : "connect"), new Promise((end) => socket.on("close", end))]);
    return socket;
  };
  const sockets = [];
  while (sockets.length < count) {
    sockets.push(...(await Promise.all(Array.from({ length: Math.min(BATCH, count - sockets.length) }, open))));
  }
  return sockets;
}
