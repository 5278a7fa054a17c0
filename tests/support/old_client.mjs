// The official clients of Socket.IO 1 and 2, which speak Engine.IO v3, with the same verbs as `client.mjs` has for today's.

import assert from "node:assert/strict";
import { once } from "node:events";
import io1 from "socket.io-client-1";
import io2 from "socket.io-client-2";
import { pause } from "./wait.mjs";

const ANSWER_MS = 8_000;

/** Both of them, by the major version. */
export const CLIENTS = { 1: io1, 2: io2 };

/** Every socket opened by this test file. */
const open = new Set();

/** A connected socket with a connection of its own. */
export async function connectOld(url, options = {}, namespace = "/", io = io2) {
  const socket = io(url + namespace, { forceNew: true, reconnection: false, ...options });
  open.add(socket);
  const failed = ["error", "connect_error"].map((event) => once(socket, event).then(([why]) => Promise.reject(why)));
  failed.forEach((failure) => failure.catch(() => {}));
  await Promise.race([once(socket, "connect"), ...failed, late(`a connection to ${url}`)]);
  return socket;
}

/** Closes every socket that is still open. */
export function closeOld() {
  for (const socket of open) socket.disconnect();
  open.clear();
}

/** Emits an event with one argument and resolves to the acknowledgement. */
export const askOld = (socket, event, argument) =>
  Promise.race([new Promise((answer) => socket.emit(event, argument, answer)), late(`an answer to ${event}`)]);

/** As `askOld`, and the answer must be ok. */
export async function doneOld(socket, event, argument) {
  const answer = await askOld(socket, event, argument);
  assert.equal(answer.ok, true, `${event} ${JSON.stringify(argument)}: ${JSON.stringify(answer)}`);
  return answer;
}

async function late(what) {
  await pause(ANSWER_MS);
  throw new Error(`waited ${ANSWER_MS} ms for ${what}`);
}
