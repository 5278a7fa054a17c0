// A page with a stock Socket.IO client. For each of its users it records the connections, and what was sent and received on each.

import { io } from "socket.io-client";
import { now } from "./clock.mjs";
import { Network } from "./network.mjs";
import { namespaceOf } from "./setup.mjs";

/** The default transports of socket.io-client: it polls, and then upgrades. */
const DEFAULT = ["polling", "websocket"];
const TRANSPORTS = [DEFAULT, ["polling"], DEFAULT, ["websocket"], DEFAULT];
/** The parts of a handshake in which a client can name its user. */
const CREDENTIALS = [
  (user) => ({ auth: { user } }),
  (user) => ({ query: { user } }),
  (user) => ({ extraHeaders: { cookie: `user=${user}` } }),
  (user) => ({ extraHeaders: { authorization: `Bearer ${user}` } }),
];
/** Long enough for some acks to arrive after their socket has moved to another worker. */
const ACK_DELAY_MS = 300;
/** How many requests a disconnected client leaves in the library's buffer. */
const BUFFERED_MAX = 4;
const RETRY_MS = 500;

/** The HTTP status with which a node refused a handshake, if it did. */
function statusOf({ description }) {
  return typeof description === "number" ? description : Number(description?.message?.match(/response: (\d+)/)?.[1]) || undefined;
}

export class Client {
  network;
  #index;
  #setup;
  #chooseNode;
  /** One record for each user. The last one is signed in. */
  #records = [];
  #socket;
  /** The node and the start of the present handshake. */
  #attempt;
  /** The only node to try until the client is admitted. */
  #firstNode;
  #fresh = true;
  #sent = 0;
  /** The requests of this session that the library has buffered, by number. */
  #buffered = new Map();
  #lastAcked = -Infinity;
  #lastError = "none";

  /**
   * Every eleventh client has no group, and so receives no event at all.
   * @param {number} index
   * @param {import("./setup.mjs").Setup} setup
   * @param {() => {name: string, url: string}} chooseNode
   */
  constructor(index, setup, chooseNode) {
    [this.#index, this.#setup, this.#chooseNode] = [index, setup, chooseNode];
    this.#addUser(`c${index}`, index % 11 === 10 ? null : Math.floor(index / TRANSPORTS.length) % setup.groups);
  }

  get records() {
    return this.#records;
  }

  get record() {
    return this.#records.at(-1);
  }

  get name() {
    return this.record.name;
  }

  /** The name of the client's node, while it is connected. */
  get node() {
    return this.#socket.connected ? this.#connection.node : undefined;
  }

  get #connection() {
    return this.record.connections.at(-1);
  }

  /** The user as the application reads it: the name, and the group if there is one. */
  get #user() {
    return `${this.name}_${this.record.group ?? ""}`;
  }

  toString() {
    return `${this.name} (${this.node ? `on ${this.node}` : `offline, last error: ${this.#lastError}`})`;
  }

  #addUser(name, group) {
    this.#records.push({ name, group, transports: TRANSPORTS[this.#index % TRANSPORTS.length], connections: [], refusals: [] });
  }

  /** An application that signs users in by an event gets `label` only for its journal. */
  #handshake() {
    const { signIn, routeBy } = this.#setup;
    const credentials = signIn === "event" ? { query: { label: this.name } } : CREDENTIALS[this.#index % CREDENTIALS.length](this.#user);
    const key = routeBy === "query" && this.record.group !== null ? { document: this.record.group } : {};
    return { ...credentials, query: { ...credentials.query, ...key } };
  }

  #route() {
    this.#attempt = { node: (this.#fresh && this.#firstNode) || this.#chooseNode(), from: now() };
    this.network.route(this.#attempt.node);
  }

  /** Starts a new session, as a page reload does. With `firstNode`, the client tries only that node until it is admitted. */
  open(firstNode = undefined) {
    this.close();
    [this.#fresh, this.#firstNode] = [true, firstNode];
    this.#buffered.clear();
    // Each session gets a new agent, so that the previous session's last requests stay on the old one.
    this.network = new Network(this.#setup, this.#chooseNode);
    this.#route();
    const { group, transports } = this.record;
    const timing = { reconnectionDelay: 100, reconnectionDelayMax: 500, timeout: 20_000 };
    const options = { forceNew: true, agent: this.network, transports, ...this.#handshake(), ...timing };
    this.#socket = io(this.#attempt.node.url + namespaceOf(this.#setup, group), options);
    this.#followConnections(this.#socket);
    this.#followFailures(this.#socket);
  }

  /** Ends the session, as closing the page does. */
  close() {
    this.#socket?.disconnect().off();
  }

  /** Signs the next user in on the same socket, as Socket.IO's manual advises. The library keeps the previous user's session id. */
  switchUser() {
    const [socket, { group }, { groups, routeBy }] = [this.#socket, this.record, this.#setup];
    socket.disconnect();
    socket.sendBuffer = [];
    this.#buffered.clear();
    this.#addUser(`c${this.#index}.${this.#records.length}`, routeBy || group === null ? group : (group + 1) % groups);
    [this.#fresh, this.#firstNode] = [true, undefined];
    if (!this.network.isDown) this.network = new Network(this.#setup, this.#chooseNode);
    this.#route();
    const { auth, ...options } = this.#handshake();
    socket.auth = auth;
    Object.assign(socket.io.opts, options, { agent: this.network });
    socket.connect();
  }

  #followConnections(socket) {
    // The library passes on what it has buffered in either direction before `connect`, so that belongs to the next connection.
    let traffic = { received: [], sent: [] };
    let unwritten = [];
    socket.io.on("open", () => {
      const { engine } = socket.io;
      const own = (unwritten = []);
      // The library discards what it passes to a WebSocket that has received the server's close frame.
      engine.on("flush", () => {
        const isOpen = engine.transport.name === "polling" || engine.transport.ws.readyState === engine.transport.ws.OPEN;
        for (const request of own.splice(0)) if (isOpen) request.writtenAt = now();
      });
    });
    socket.onAnyOutgoing((event, n) => {
      if (event !== "request") return;
      const request = Object.assign(this.#buffered.get(n), { at: now() });
      this.#buffered.delete(n);
      traffic.sent.push(request);
      unwritten.push(request);
    });
    socket.on("connect", () => {
      const [node, fresh, recovered] = [this.#attempt.node.name, this.#fresh, Boolean(socket.recovered)];
      this.record.connections.push(Object.assign(traffic, { at: now(), id: socket.id, node, fresh, recovered }));
      this.#fresh = false;
      if (this.#setup.signIn === "event") socket.emit("sign_in", this.#user);
    });
    socket.on("disconnect", (reason, error) => {
      // The library also reports the end of a transport whose CONNECT had no reply yet.
      if (traffic === this.#connection) {
        const detail = error?.message && `${error.message} ${statusOf(error) ?? ""}`.trim();
        const transport = socket.io.engine.transport.name;
        Object.assign(traffic, { endedAt: now(), reason, detail, transport, via: this.network.nodesOf(transport) });
        traffic = { received: [], sent: [] };
      }
      if (reason === "io server disconnect") setImmediate(() => this.open());
    });
    socket.on("joined", () => (traffic.joinedAt ??= now()));
    socket.on("event", (source, n) => traffic.received.push({ source, n, at: now() }));
    socket.on("echo", (value, ack) => {
      const { engine } = socket.io;
      // A stock client would send the ack on its next connection, where no server can tell it from a new one.
      setTimeout(() => engine.readyState === "open" && ack(value), ACK_DELAY_MS);
    });
  }

  #followFailures(socket) {
    socket.io.on("reconnect_attempt", () => this.#route());
    socket.on("connect_error", (error) => {
      const [{ node, from }, status] = [this.#attempt, statusOf(error)];
      this.#lastError = `${error.message} ${status ?? ""} at ${node.name}`;
      if (status) this.record.refusals.push({ from, at: now(), node: node.name, via: this.network.nodesOf("polling"), status });
      // The library does not retry after a refusal by middleware, so the user reloads the page.
      if (!socket.active) setTimeout(() => socket === this.#socket && !socket.active && this.open(), RETRY_MS);
    });
  }

  /** Sends the next numbered request. The library buffers it while the client is disconnected. */
  request() {
    if (this.#buffered.size >= BUFFERED_MAX) return;
    const request = { n: ++this.#sent, buffered: this.#socket.connected ? undefined : true };
    this.#buffered.set(request.n, request);
    this.#socket.emit("request", request.n, this.name, (value, user) => {
      Object.assign(request, { ack: value, user });
      this.#lastAcked = Math.max(this.#lastAcked, request.at);
    });
  }

  /** Whether the client is connected, and a worker has acknowledged a request that it sent after this time. */
  isServedSince(time) {
    return this.#socket.connected && this.#lastAcked >= Math.max(time, this.#connection.at);
  }
}
