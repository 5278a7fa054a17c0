// The network of one client: an HTTP agent that can delay or fail. Like a balancer without sticky sessions, it chooses a node for each request.

import { Agent } from "node:http";
import { connect } from "node:net";
import { Duplex } from "node:stream";
import { connect as connectTls } from "node:tls";
import { urlToHttpOptions } from "node:url";
import { now } from "./clock.mjs";

/** @typedef {{name: string, url: string}} Node */

/**
 * Returns a function that runs actions in the order of its calls, each after the delay that applied at its call.
 * @param {() => number} delay in milliseconds
 * @returns {(action: () => void) => void}
 */
function delayLine(delay) {
  const queue = [];
  const runDue = () => {
    while (queue[0]?.due <= now()) queue.shift().action();
    if (queue.length > 0) setTimeout(runDue, queue[0].due - now());
  };
  return (action) => {
    const ms = delay();
    if (ms === 0 && queue.length === 0) action();
    else if (queue.push({ due: now() + ms, action }) === 1) setTimeout(runDue, ms);
  };
}

export class Network extends Agent {
  #chooseNode;
  /** @type {Node} */
  #firstNode;
  /** The names of the nodes that the session's requests have reached, by transport. @type {Record<string, Set<string>>} */
  #reached;
  #oneWayMs;
  #secureContext;
  #stalledUntil = 0;
  #offline = false;
  #silent = false;
  /** For each open connection, a function that breaks it. */
  #breakers = new Set();

  /** @param {Pick<import("./setup.mjs").Setup, "roundTrip" | "tls">} setup @param {() => Node} chooseNode */
  constructor({ roundTrip, tls }, chooseNode) {
    super();
    this.#chooseNode = chooseNode;
    this.#secureContext = tls?.secureContext;
    this.#oneWayMs = roundTrip / 2;
  }

  get isDown() {
    return this.#offline || this.#silent;
  }

  /** Sends the next session's handshake to this node. @param {Node} node */
  route(node) {
    this.#firstNode = node;
    this.#reached = { polling: new Set(), websocket: new Set() };
  }

  /**
   * The names of the nodes that the session's requests of this transport have reached. For polling, this includes the
   * node that has received a WebSocket upgrade.
   * @param {string} transport
   */
  nodesOf(transport) {
    return [...new Set([...this.#reached[transport], ...this.#reached.websocket])];
  }

  /** Holds back the client's bytes for this many milliseconds, as an upload on a slow link does. */
  stall(ms) {
    this.#stalledUntil = now() + ms;
  }

  /** Discards all bytes. The node will not see the open connections end. */
  silence() {
    this.#silent = true;
  }

  /** Breaks the open connections, and refuses new ones. */
  cut() {
    this.#offline = true;
    for (const breakConnection of this.#breakers) breakConnection();
  }

  restore() {
    this.#offline = this.#silent = false;
  }

  addRequest(request, options) {
    const query = new URLSearchParams(request.path.split("?")[1]);
    const node = query.has("sid") ? this.#chooseNode() : this.#firstNode;
    const { hostname: host, port = 80 } = urlToHttpOptions(new URL(node.url));
    this.#reached[query.get("transport")].add(node.name);
    super.addRequest(request, { ...options, host, port });
  }

  createConnection({ host, port }, done) {
    if (this.#offline) return void setImmediate(done, new Error("the network is down"));
    // Without `allowHalfOpen`, the node's FIN would end this side before the delayed bytes have left.
    const options = { host, port, allowHalfOpen: true, secureContext: this.#secureContext };
    const tcp = (this.#secureContext ? connectTls : connect)(options).setNoDelay();
    let broken = false;
    const passes = () => !this.#silent && !broken;
    const uplink = delayLine(() => Math.max(this.#oneWayMs, this.#stalledUntil - now()));
    const downlink = delayLine(() => this.#oneWayMs);
    const send = (action) => passes() && uplink(() => passes() && action());
    const receive = (action) => passes() && downlink(() => passes() && !stream.destroyed && action());
    const breakConnection = () => {
      if (passes()) tcp.destroy();
      broken = true;
      stream.destroy(new Error("the network is down"));
    };
    const stream = new Duplex({
      read() {},
      writev: (parts, written) => {
        send(() => tcp.writable && tcp.write(Buffer.concat(parts.map(({ chunk }) => chunk))));
        written();
      },
      final: (ended) => {
        send(() => tcp.end());
        ended();
      },
      destroy: (error, destroyed) => {
        this.#breakers.delete(breakConnection);
        send(() => tcp.destroySoon());
        destroyed(error);
      },
    });
    tcp.on("data", (bytes) => receive(() => stream.push(bytes)));
    tcp.on("end", () => receive(() => stream.push(null)));
    tcp.on("error", (error) => receive(() => stream.destroy(error)));
    this.#breakers.add(breakConnection);
    // The HTTP client removes its own listener when a response is complete.
    return stream.on("error", () => {});
  }
}
