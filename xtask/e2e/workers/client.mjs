// A stock Socket.IO client that records its connections, and what it sent and received on each.

import { io } from "socket.io-client";
import { now } from "./clock.mjs";
import { Network } from "./network.mjs";

const TRANSPORTS = [["websocket"], ["polling"], ["websocket"], ["polling", "websocket"], ["websocket"]];
/** Long enough for some acks to arrive after their socket has moved to another worker. */
const ACK_DELAY_MS = 300;

export class Client {
  network = new Network();
  #record;
  #chooseNode;
  #socket;
  #sent = 0;
  #lastAcked = -Infinity;
  #lastError = "none";

  /** Every eleventh client has no group, and so receives no event at all. */
  constructor(index, groups, chooseNode) {
    const group = index % 11 === 10 ? null : Math.floor(index / TRANSPORTS.length) % groups;
    this.#record = { name: `c${index}`, group, transports: TRANSPORTS[index % TRANSPORTS.length], connections: [] };
    this.#chooseNode = chooseNode;
  }

  get record() {
    return this.#record;
  }

  get name() {
    return this.#record.name;
  }

  /** The name of the client's node, while it is connected. */
  get node() {
    return this.#socket.connected ? this.#connection.node : undefined;
  }

  get #connection() {
    return this.#record.connections.at(-1);
  }

  toString() {
    return `${this.name} (${this.node ? `on ${this.node}` : `offline, last error: ${this.#lastError}`})`;
  }

  /** Starts a new session, as a page reload does. With `first`, the client tries only that node until it is admitted. */
  open(first = undefined) {
    this.#socket?.disconnect().off();
    const { name, group, transports, connections } = this.#record;
    let node;
    let fresh = true;
    const route = () => {
      node = (fresh && first) || this.#chooseNode();
      this.network.route(node.url);
    };
    // The old session's last requests must still reach its own node.
    this.network = new Network();
    route();
    const timing = { reconnectionDelay: 100, reconnectionDelayMax: 500, timeout: 10_000 };
    const options = { forceNew: true, agent: this.network, transports, auth: { client: name, group }, ...timing };
    const socket = (this.#socket = io(node.url, options));
    // The client emits the events that preceded CONNECT before `connect`, so they belong to the next connection.
    let received = [];
    let joinedAt;
    socket.io.on("reconnect_attempt", route);
    socket.on("connect_error", (error) => (this.#lastError = `${error.message} at ${node.name}`));
    socket.on("connect", () => {
      const recovered = Boolean(socket.recovered);
      connections.push({ at: now(), id: socket.id, node: node.name, fresh, recovered, joinedAt, received, sent: [] });
      fresh = false;
    });
    socket.on("disconnect", (reason) => {
      Object.assign(this.#connection, { endedAt: now(), reason });
      [received, joinedAt] = [[], undefined];
      if (reason === "io server disconnect") setImmediate(() => this.open());
    });
    socket.on("joined", () => {
      joinedAt ??= now();
      if (this.#connection?.received === received) this.#connection.joinedAt = joinedAt;
    });
    socket.on("event", (source, n) => received.push({ source, n, at: now() }));
    socket.on("echo", (value, ack) => {
      const { engine } = socket.io;
      // A stock client would send the ack on its next connection, where no server can tell it from a new one.
      setTimeout(() => engine.readyState === "open" && ack(value), ACK_DELAY_MS);
    });
  }

  /** Sends the next numbered request, if the client is connected. */
  request() {
    if (!this.#socket.connected) return;
    const request = { n: ++this.#sent, at: now() };
    this.#connection.sent.push(request);
    this.#socket.emit("request", request.n, this.name, (value) => {
      request.ack = value;
      this.#lastAcked = Math.max(this.#lastAcked, request.at);
    });
  }

  /** Whether the client is connected, and a worker has acknowledged a request that it sent after this time. */
  isServedSince(time) {
    return this.#socket.connected && this.#lastAcked >= Math.max(time, this.#connection.at);
  }
}
