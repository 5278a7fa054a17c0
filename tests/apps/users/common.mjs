// What each application's `users.mjs` provides to a trial, and the helpers that they share.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";

/**
 * @typedef {{connected: boolean, connects: number}} Connection The present state of one client, and how often it has connected.
 * @typedef {(assertion: () => unknown) => Promise<void>} Eventually Waits until the assertion passes, or throws its last error.
 *
 * @typedef {object} Users
 * @property {Connection[]} connections
 * @property {() => void} [act] One action of each user. A trial repeats it during a fault, and ignores its result.
 * @property {Record<string, () => unknown>} checks They run in this order, before and after a fault. Each acts once, as a user
 *   would, and then waits for the result.
 * @property {() => unknown} close
 *
 * @typedef {(context: {url: string, eventually: Eventually}) => Promise<Users>} Open Connects a new set of users.
 */

export const unique = () => randomBytes(6).toString("hex");

/**
 * @param {import("socket.io-client").Socket} socket A socket that has not connected yet.
 * @returns {Connection}
 */
export function watch(socket) {
  const connection = { connected: false, connects: 0 };
  socket.on("connect", () => Object.assign(connection, { connected: true, connects: connection.connects + 1 }));
  socket.on("disconnect", () => (connection.connected = false));
  return connection;
}

/** @param {string[]} shown */
export function assertNoRepeats(shown) {
  const repeats = shown.length - new Set(shown).size;
  assert.ok(repeats === 0, `${repeats} of ${shown.length} are repeats`);
}
