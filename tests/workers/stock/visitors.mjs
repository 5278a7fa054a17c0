// Single requests and clients. Each returns what it saw, without the values that differ between two runs of one server.

import { createHash } from "node:crypto";
import { once } from "node:events";
import http from "node:http";
import { connect } from "node:net";
import { buffer } from "node:stream/consumers";
import { gunzipSync } from "node:zlib";
import { io } from "socket.io-client";
import { WebSocket } from "ws";
import { until } from "../../support/wait.mjs";

/**
 * @typedef {import("./sites.mjs").Site} Site
 * @typedef {object} Visitor
 * @property {string} [from] Its address.
 * @property {Record<string, string>} [headers]
 * @property {string} [path] Of Socket.IO.
 * @property {number} [revision] Of Engine.IO.
 * @property {string} [namespace]
 * @property {Partial<import("socket.io-client").ManagerOptions & import("socket.io-client").SocketOptions>} [client]
 */

const WAIT_MS = 30_000;
/** The result of a wait that has ended without one. On a stock server it is a fault of the scenario. */
export const TIMED_OUT = "(timed out)";

/** @template T @param {Promise<T>} promise @returns {Promise<T | string>} */
export function limited(promise) {
  let timer;
  return Promise.race([promise, new Promise((done) => (timer = setTimeout(done, WAIT_MS, TIMED_OUT)))]).finally(() => clearTimeout(timer));
}

/** The first argument of the next such event. @param {{once: Function}} emitter @param {string} event */
export const next = (emitter, event) => limited(new Promise((done) => emitter.once(event, done)));

/** @param {() => unknown} condition */
export const eventually = (condition) => until(condition, WAIT_MS, String).then(() => true, () => TIMED_OUT);

/** Waits for a subject in the application's journal. @param {Site} site @param {string} subject */
export const recorded = (site, subject) => eventually(() => site.journal()[subject]).then(() => site.journal()[subject] ?? TIMED_OUT);

/** @param {import("socket.io-client").Socket} socket @param {string} event @param {unknown[]} args */
export const call = (socket, event, ...args) => limited(socket.emitWithAck(event, ...args).catch(() => "disconnected"));

/** JSON or an Engine.IO open packet as a value, and a long text as its hash. @param {string} text */
function parsed(text) {
  if (text.length > 2000) return createHash("sha256").update(text).digest("hex");
  try {
    return JSON.parse(text.replace(/^(\d+:)?0(?=\{)/, ""));
  } catch {
    return text.replace(/"(sid|pid)":"[^"]+"/g, "$1");
  }
}

/** @param {http.IncomingMessage} response */
async function read(response) {
  const bytes = await buffer(response);
  const text = String(response.headers["content-encoding"] === "gzip" ? gunzipSync(bytes) : bytes);
  return { status: response.statusCode, headers: response.headers, body: parsed(text) };
}

/** @param {Site} site @param {string} target @param {Visitor & {method?: string, send?: (request: http.ClientRequest) => unknown}} [visitor] */
export function request(site, target, { from = site.remote, headers, method, send = (sent) => sent.end() } = {}) {
  const sent = http.request(site.url + target, { localAddress: from, headers, method, agent: false }).on("error", () => {});
  site.defer(() => sent.destroy());
  send(sent);
  return limited(once(sent, "response").then(([response]) => read(response)).catch(() => ({ status: "closed" })));
}

/** The status of the response to a head that Node's client would not send. @param {Site} site @param {string[]} lines */
export function rawStatus(site, lines) {
  const socket = connect({ host: "127.0.0.1", port: site.port, localAddress: site.remote }).on("error", () => {});
  socket.write(`${lines.join("\r\n")}\r\n\r\n`, "latin1");
  const status = new Promise((done) => socket.once("data", (head) => done(Number(String(head).split(" ")[1]))).once("close", () => done("closed")));
  return limited(status).finally(() => socket.destroy());
}

/** @param {string} transport @param {Visitor} [visitor] */
export const endpoint = (transport, { path = "/socket.io/", revision = 4 } = {}) => `${path}?EIO=${revision}&transport=${transport}`;

const withoutId = (seen, sid) => (sid ? JSON.parse(JSON.stringify(seen).replaceAll(sid, "SID")) : seen);

/** A handshake by polling and, if it succeeds, the session's first POST and GET. @param {Site} site @param {Visitor} [visitor] */
export async function polling(site, visitor = {}) {
  const handshake = await request(site, endpoint("polling", visitor), visitor);
  const sid = handshake.body?.sid;
  if (!sid || visitor.revision === 3 || visitor.client?.parser) return withoutId({ handshake }, sid);
  const target = `${endpoint("polling", visitor)}&sid=${sid}`;
  const send = (packet) => request(site, target, { ...visitor, method: "POST", send: (sent) => sent.end(packet) });
  const seen = { handshake, post: await send("40"), poll: await request(site, target, visitor) };
  await send("1");
  return withoutId(seen, sid);
}

/** @param {Site} site @param {string} target @param {Visitor} [visitor] */
export function openWebSocket(site, target, { from = site.remote, headers } = {}) {
  const socket = new WebSocket(site.url + target, { localAddress: from, headers }).on("error", () => {});
  site.defer(() => socket.terminate());
  return socket;
}

/** The response to an upgrade, and the first message. @param {Site} site @param {Visitor} [visitor] */
export async function websocket(site, visitor = {}, target = endpoint("websocket", visitor)) {
  const socket = openWebSocket(site, target, visitor);
  const seen = await limited(new Promise((done) => {
    socket.on("upgrade", ({ headers }) => socket.once("message", (data) => done({ status: 101, headers, body: parsed(String(data)) })));
    socket.on("unexpected-response", (_, response) => done(read(response)));
    socket.on("close", () => done({ status: "closed" }));
  }));
  socket.close();
  return withoutId(seen, seen.body?.sid);
}

/** An official client, once it is connected or has its `refusal`. It collects its `events`. @param {Site} site @param {Visitor} [visitor] */
export async function client(site, { from = site.remote, headers, path, namespace = "/", client: options } = {}) {
  const agent = new http.Agent({ localAddress: from });
  const socket = io(site.url + namespace, { forceNew: true, reconnection: false, timeout: false, agent, path, extraHeaders: { ...headers }, ...options });
  site.defer(() => socket.disconnect() && agent.destroy());
  socket.events = [];
  socket.onAny((name, value) => socket.events.push([name, value]));
  socket.ended = new Promise((done) => socket.once("disconnect", done));
  socket.refusal = await limited(new Promise((done) => socket.once("connect", done).once("connect_error", ({ message, data }) => done({ message, data }))));
  return socket;
}

/** The visitor with these client options. @param {Visitor} visitor @param {Visitor["client"]} options @returns {Visitor} */
export const using = (visitor, options) => ({ ...visitor, client: { ...visitor.client, ...options } });
