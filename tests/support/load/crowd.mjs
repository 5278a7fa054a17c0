// Many stock clients with the default transports, for tests/instances/server.mjs. Unlike load.mjs, this only counts
// connections and deliveries.

import { io } from "socket.io-client";
import { pause, until } from "../wait.mjs";

/**
 * @typedef {object} Member
 * @property {import("socket.io-client").Socket} socket
 * @property {string[]} rooms
 * @property {number} [connectMs] The time from its latest attempt to `connect`.
 * @property {string} [worker] The host name of its instance.
 * @property {boolean} [wasDisconnected]
 */

/**
 * The most connects under way at once. One process runs all clients, so with more, each would be much slower than a
 * browser.
 */
const CONNECTING_MAX = 30;
/** How long to wait for the upgrades. It exceeds the server's upgrade timeout. */
const UPGRADE_MS = 15_000;
const WAIT_MS = 60_000;

/** @param {import("socket.io-client").Socket} socket */
export const hasWebSocket = (socket) => socket.connected && socket.io.engine.transport.name === "websocket";

export class Crowd {
  /** @type {Member[]} */
  members;
  #onEvent = () => {};

  /** @param {string} url @param {number} size @param {(index: number) => string[]} [roomsOf] */
  constructor(url, size, roomsOf = () => []) {
    this.members = Array.from({ length: size }, (_, index) => {
      const rooms = roomsOf(index);
      const socket = io(url, { forceNew: true, autoConnect: false, reconnection: false, query: { user: index }, auth: { rooms } });
      const member = { socket, rooms };
      socket.on("welcome", (worker) => (member.worker = worker)).on("disconnect", () => (member.wasDisconnected = true));
      socket.on("event", () => this.#onEvent());
      return member;
    });
  }

  /** Connects the members that are not connected, and returns how many of all then have a WebSocket. @param {number} perSecond */
  async connect(perSecond) {
    let connecting = 0;
    for (const member of this.members.filter(({ socket }) => !socket.connected)) {
      // Pause for a random time. With a fixed one, a round-robin load balancer could send each handshake and its
      // upgrade to the same instance, like sticky sessions.
      await pause((Math.random() * 2000) / perSecond);
      await until(() => connecting < CONNECTING_MAX, WAIT_MS, () => "replies to new clients");
      const began = performance.now();
      connecting += 1;
      member.socket.once("connect", () => (member.connectMs = performance.now() - began));
      void new Promise((resolve) => member.socket.once("connect", resolve).once("connect_error", resolve).connect()).then(() => (connecting -= 1));
    }
    // Ignore a timeout: the returned count shows whether some clients have not upgraded to a WebSocket.
    await until(() => this.members.every(({ socket }) => hasWebSocket(socket)), UPGRADE_MS, () => "").catch(() => {});
    return this.members.filter(({ socket }) => hasWebSocket(socket)).length;
  }

  /**
   * Has each sender broadcast to a room, and waits for the acks and for this many deliveries.
   * @param {[Member, string][]} senders with their rooms @param {string} text @param {number} deliveries
   */
  async broadcast(senders, text, deliveries) {
    let timer;
    const delivered = new Promise((resolve, reject) => {
      this.#onEvent = () => --deliveries === 0 && resolve();
      timer = setTimeout(() => reject(new Error(`${deliveries} deliveries are missing`)), WAIT_MS);
    });
    await Promise.all([delivered, ...senders.map(([{ socket }, room]) => socket.emitWithAck("request", room, text, 0))]).finally(() => clearTimeout(timer));
  }

  /**
   * As `broadcast`, but the senders take turns at a fixed rate, and do not wait for each other.
   * @param {[Member, string][]} senders with their rooms @param {string} text @param {number} deliveries @param {number} perSecond
   */
  async broadcastAtRate(senders, text, deliveries, perSecond) {
    this.#onEvent = () => deliveries--;
    const start = performance.now();
    for (const [turn, [{ socket }, room]] of senders.entries()) {
      const wait = start + (1000 * turn) / perSecond - performance.now();
      if (wait > 0) await pause(wait);
      socket.emit("request", room, text, 0, () => {});
    }
    await until(() => deliveries === 0, WAIT_MS, () => `${deliveries} deliveries`);
  }

  /**
   * Stops the last instance. Returns how many clients it had (`own`), and how many clients of any instance have been
   * disconnected.
   * @param {import("../service/service.mjs").Service} service
   */
  async removeInstance(service) {
    const instance = service.instances.at(-1);
    const own = this.members.filter(({ worker }) => worker === instance.machine.name).length;
    await service.stop(instance);
    // An ack proves that a connection has survived. A disconnect rejects it.
    for (const { socket } of this.members) {
      if (socket.connected) await socket.timeout(WAIT_MS).emitWithAck("request", null, "", 0).catch(() => socket.disconnect());
    }
    return { own, disconnected: this.members.filter(({ wasDisconnected }) => wasDisconnected).length };
  }

  close() {
    for (const { socket } of this.members) socket.off().disconnect();
  }
}
