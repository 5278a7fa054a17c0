// A stock Socket.IO client that reports to a checker what it sends and receives.

import { io } from "socket.io-client";

/**
 * @typedef {object} Context
 * @property {import("./checker.mjs").Checker} checker
 * @property {(event: Omit<import("./checker.mjs").Event, "id">) => number} issue Registers an event, and returns its id.
 * @property {boolean} recovers Whether the service must handle each request that the client has written before a disconnect.
 * @typedef {{ rooms: string[] } & Parameters<typeof io>[1]} Profile
 * @typedef {{ ack: number, state: "buffered" | "queued" | "written" | "discarded" }} Request
 */

/** How many requests a disconnected client leaves in the library's buffer. */
const BUFFERED_MAX = 4;

export class User {
  /** @type {string | undefined} the host name of its first worker */
  worker;
  /** @type {{ id: string, recovered: boolean, began: Date, worker?: string, ended?: Date, reason?: string }[]} */
  connections = [];
  /** @type {Map<number, Request>} those without an ack */
  #requests = new Map();
  #disconnects = 0;
  #lastServed = -Infinity;
  #context;
  #socket;

  /** @param {string} name also that of its own room @param {string} url @param {Profile} profile @param {Context} context */
  constructor(name, url, { rooms, ...options }, context) {
    this.name = name;
    this.url = url;
    this.rooms = [...rooms, name];
    this.#context = context;
    const timing = { reconnectionDelay: 100, reconnectionDelayMax: 500 };
    this.#socket = io(url, { forceNew: true, query: { user: name }, auth: { rooms: this.rooms }, ...timing, ...options });
    this.#socket.on("connect", () => this.#begin()).on("disconnect", (reason) => this.#end(reason));
    this.#socket.on("welcome", (worker) => this.#noteWorker(worker)).on("event", (_kind, id) => this.#receive(id));
    this.#followWrites();
  }

  get wasDisconnected() {
    return this.connections[0]?.ended !== undefined;
  }

  /** Whether it is connected, and waits for no ack. */
  get isIdle() {
    return this.#socket.connected && this.#requests.size === 0;
  }

  /** Whether it is connected, and has an ack for a request that it sent after this time. @param {number} time */
  isServedSince(time) {
    return this.#socket.connected && this.#lastServed >= time;
  }

  /** Has the application send an event to a room, or without one to this socket. @param {string} [room] */
  request(room) {
    if (this.#socket.sendBuffer.length >= BUFFERED_MAX) return;
    const { checker, issue } = this.#context;
    // Two connections can reach different instances, so each is a source of its own.
    const [kind, source, sentAt] = [room ? "broadcast" : "reply", `${this.name}.${this.#disconnects}`, Date.now()];
    const [id, ack] = [issue({ kind, source, room: room ?? this.name }), issue({ kind: "ack", source, room: this.name })];
    this.#requests.set(id, { ack, state: "buffered" });
    this.#socket.emit("request", room ?? null, kind, id, () => {
      this.#requests.delete(id);
      this.#lastServed = Math.max(this.#lastServed, sentAt);
      checker.confirm(id, Date.now());
      this.#receive(ack);
    });
  }

  close() {
    this.#socket.off().disconnect();
  }

  get #isOpen() {
    return this.connections.length > 0 && !this.connections.at(-1).ended;
  }

  /** As with any server, the library discards what it has not written when its transport closes. */
  #followWrites() {
    this.#socket.onAnyOutgoing((_event, _room, _kind, id) => (this.#requests.get(id).state = "queued"));
    this.#socket.io.on("open", () => {
      const { engine } = this.#socket.io;
      engine.on("flush", () => {
        // A WebSocket that has received the server's close frame sends nothing more.
        const { ws } = engine.transport;
        const state = !ws || ws.readyState === ws.OPEN ? "written" : "discarded";
        for (const request of this.#requests.values()) if (request.state === "queued") request.state = state;
      });
    });
  }

  #begin() {
    if (this.#isOpen) return;
    const recovered = Boolean(this.#socket.recovered);
    this.connections.push({ id: this.#socket.id, recovered, began: new Date() });
    this.#context.checker.connect(this.name, { rooms: this.rooms, recovered }, Date.now());
  }

  /** @param {string} worker */
  #noteWorker(worker) {
    this.#begin();
    this.connections.at(-1).worker = worker;
    this.worker ??= worker;
  }

  /** @param {number} id */
  #receive(id) {
    // The library passes on the events that precede the server's CONNECT before its own `connect`.
    this.#begin();
    this.#context.checker.receive(this.name, id, Date.now());
  }

  /** @param {string} reason */
  #end(reason) {
    // The library also reports the end of a transport whose CONNECT had no reply yet.
    if (!this.#isOpen) return;
    const { checker, recovers } = this.#context;
    Object.assign(this.connections.at(-1), { ended: new Date(), reason });
    this.#disconnects += 1;
    this.#lastServed = -Infinity;
    checker.disconnect(this.name, Date.now());
    for (const [id, { ack, state }] of this.#requests) {
      if (state === "buffered") continue;
      this.#requests.delete(id);
      checker.abandon(ack);
      if (!recovers || state !== "written") checker.abandon(id);
    }
  }
}
