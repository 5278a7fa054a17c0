// Performs the steps of a sequence against a server. A step waits only until the server's transport has its input.

import { once } from "node:events";
import { request } from "node:http";
import { WebSocket } from "ws";

/** @typedef {import("./steps.mjs").Packet} Packet */

const WAIT_MS = 30_000;
/** How many noops count as failed polling. After a failed upgrade, python-engineio may reply to every poll with one. */
const NOOPS_MAX = 20;
const LAST_REPLY = "40/last,";

/** The server has ended the session, or has refused a step that the sequence depends on. */
export class Refused extends Error {}

export class Player {
  /** The Socket.IO packets from the server, without socket ids. */
  replies = [];
  #base;
  #expected;
  #waitMs;
  #sid;
  #webSocket;
  #candidate;
  #post;
  #polls = 0;
  #noops = 0;
  #probes = 0;
  #hasPollFailed = false;
  #cleanUps = [];
  #wake = () => {};

  /** @param {string} url @param {number} run Names the session in the application's log. @param {string[]} expected */
  constructor(url, run, expected, waitMs = WAIT_MS) {
    this.#base = `${url}/socket.io/?EIO=4&run=${run}`;
    [this.#expected, this.#waitMs] = [expected, waitMs];
  }

  async openWithPolling() {
    this.#receive((await this.#request("GET").done).body);
  }

  async openWithWebSocket() {
    this.#webSocket = await this.#open();
    await this.#until(() => this.#sid, this.#webSocket);
  }

  /** Sends one POST, or the frames in one write. @param {Packet[]} packets */
  async send(...packets) {
    if (this.#webSocket) return this.#write(this.#webSocket, packets);
    const body = packets.map((packet) => (Buffer.isBuffer(packet) ? `b${packet.toString("base64")}` : packet)).join("\x1e");
    const { status } = await this.#request("POST", body).done;
    if (status !== 200) throw new Refused(`status ${status}`);
  }

  /** Begins a poll, unless one is pending. */
  poll() {
    if (this.#polls === 0) this.pollAgain();
  }

  pollAgain() {
    this.#polls++;
    void this.#request("GET").done.then(({ status, body }) => {
      this.#polls--;
      this.#noops = body === "6" ? this.#noops + 1 : 0;
      if (status === 200) body.split("\x1e").forEach((packet) => this.#receive(packet));
      else this.#hasPollFailed = true;
      this.#wake();
    });
  }

  async beginPost() {
    this.#post = this.#request("POST", undefined, { expect: "100-continue", "content-length": 40 });
    await Promise.race([new Promise((asked) => this.#post.sent.once("continue", asked)), this.#post.done]);
  }

  /** @param {string} packet */
  async endPost(packet) {
    this.#post.sent.end(packet.padEnd(40));
    await this.#post.done;
  }

  postPong() {
    return this.#request("POST", "3").done;
  }

  put() {
    return this.#request("PUT", "3").done;
  }

  async openCandidate() {
    this.#candidate = await this.#open();
  }

  async probe() {
    const before = this.#probes;
    this.#candidate.send("2probe");
    await this.#until(() => this.#probes > before, this.#candidate);
  }

  upgrade() {
    this.#webSocket = this.#candidate;
    return this.#write(this.#webSocket, ["5"]);
  }

  abandonCandidate() {
    this.#candidate.close();
    return this.#closed(this.#candidate);
  }

  /** @param {string} packet */
  spoilCandidate(packet) {
    this.#candidate.send(packet);
    return this.#closed(this.#candidate);
  }

  async openSecondWebSocket() {
    const second = await this.#open().catch(() => {});
    second?.terminate();
  }

  /** Shows that the session is still open, and waits for the expected replies. */
  async confirm() {
    await this.send(LAST_REPLY);
    await this.#until(() => {
      if (this.replies.some((reply) => reply.startsWith(LAST_REPLY)) && missing(this.#expected, this.replies).length === 0) return true;
      if (this.#webSocket) return false;
      if (this.#hasPollFailed || this.#noops > NOOPS_MAX) throw new Refused("polls fail");
      return this.poll();
    }, this.#webSocket);
  }

  /** @param {string} packet */
  awaitCloseAfter(packet) {
    this.#webSocket.send(packet);
    return this.#closed(this.#webSocket);
  }

  /** Sends a close packet, without waiting for any reply. */
  leave() {
    return this.#webSocket ? this.#webSocket.send("1") : this.#request("POST", "1").done;
  }

  /** Closes the WebSocket, without waiting for any reply. */
  hangUp() {
    this.#webSocket?.close();
  }

  close() {
    for (const cleanUp of this.#cleanUps) cleanUp();
  }

  #url(transport) {
    return `${this.#base}&transport=${transport}${this.#sid ? `&sid=${this.#sid}` : ""}`;
  }

  /** `done` resolves to the response, or to nothing if the connection fails. */
  #request(method, body, headers) {
    // A POST uses the caller's timeout, which can be short, because it may get no response: python-engineio sends its
    // refusal only after a poll has fetched the close packet.
    const timeout = body === undefined ? WAIT_MS : this.#waitMs;
    const sent = request(this.#url("polling"), { method, headers, agent: false, timeout });
    if (!headers) sent.end(body);
    this.#cleanUps.push(() => sent.destroy());
    const read = async ([response]) => ({ status: response.statusCode, body: (await response.toArray()).join("") });
    sent.on("timeout", () => sent.destroy()).on("error", () => {});
    return { sent, done: once(sent, "response").then(read).catch(() => ({})) };
  }

  async #open() {
    const socket = new WebSocket(this.#url("websocket"), { perMessageDeflate: false, handshakeTimeout: WAIT_MS });
    this.#cleanUps.push(() => socket.terminate());
    socket.on("message", (bytes) => this.#receive(String(bytes))).on("error", () => {});
    for (const event of ["open", "message", "pong", "close"]) socket.on(event, () => this.#wake());
    await this.#until(() => socket.readyState === WebSocket.OPEN, socket);
    return socket;
  }

  async #write(socket, packets) {
    let isRead = false;
    socket._socket.cork();
    for (const packet of packets) socket.send(packet);
    socket.prependOnceListener("pong", () => (isRead = true)).ping();
    socket._socket.uncork();
    await this.#until(() => isRead, socket);
  }

  #receive(packet = "") {
    if (packet.startsWith("0")) this.#sid = JSON.parse(packet.slice(1)).sid;
    if (packet.startsWith("4")) this.replies.push(packet.replace(/"sid":"[^"]*"/, ""));
    if (packet === "3probe") this.#probes++;
  }

  #closed(socket) {
    return this.#until(() => socket.readyState === WebSocket.CLOSED);
  }

  /** Waits for a condition, unless `socket` closes first. */
  async #until(holds, socket) {
    let isLate = false;
    const timer = setTimeout(() => this.#wake((isLate = true)), this.#waitMs);
    try {
      while (!holds()) {
        if (socket?.readyState === WebSocket.CLOSED) throw new Refused("WebSocket closed");
        if (isLate) throw new Refused(`no reply for ${this.#waitMs} ms`);
        await new Promise((wake) => (this.#wake = wake));
      }
    } finally {
      clearTimeout(timer);
    }
  }
}

/** The items of `wanted` that `present` lacks, counting repeated ones. @param {string[]} wanted @param {string[]} present */
export function missing(wanted, present) {
  const left = [...present];
  return wanted.filter((item) => !(left.includes(item) && left.splice(left.indexOf(item), 1)));
}
