// Reads and writes history through the HTTP API.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { until } from "./wait.mjs";

export const WAIT_MS = 60_000;

/** Calls the API, and repeats the call while the node refuses it with one of the codes in `retry`. Returns the last reply. */
export async function attempt(node, path, body, { method, retry = ["overloaded", "timeout"], ms = WAIT_MS } = {}) {
  let reply;
  const isFinal = async () => {
    reply = await (await node.ask(`/api/${path}`, body && JSON.stringify(body), undefined, method)).json();
    return !retry.includes(reply.code);
  };
  await until(isFinal, ms, () => `a reply to ${path}, not ${JSON.stringify(reply)}`);
  return reply;
}

/** As `attempt`, and the call must succeed. */
export async function call(...args) {
  const reply = await attempt(...args);
  assert.equal(reply.code, undefined, reply.message);
  return reply;
}

/** Calls the API once, and returns the reply. */
export const callOnce = (node, path, body) => attempt(node, path, body, { retry: [] });

/** One page of a room's history. A read may be refused as overloaded for 20 s, but must not time out. */
export const page = (node, room, query = "limit=100") => call(node, `rooms/${room}/history?${query}`, undefined, { retry: ["overloaded"], ms: 20_000 });

export const forget = (node, room) => call(node, `rooms/${room}/history`, undefined, { method: "DELETE" });

/** Publishes each value as one message, and returns their positions. */
export async function publish(node, room, values) {
  const positions = [];
  for (const value of values) {
    positions.push({ room, ...(await call(node, "publish", { room, event: "m", args: [value], id: randomUUID() })) });
  }
  return positions;
}

export const remove = (node, position) => call(node, "history/remove", position);
export const replace = (node, position, value) => call(node, "history/replace", { ...position, event: "m", args: [value] });

/** All items of a room, oldest first. */
export async function items(node, room) {
  const all = [];
  for (let from = ""; ; ) {
    const found = await call(node, `rooms/${room}/history?limit=1000&reverse=true${from}`);
    all.push(...found.items);
    if (found.complete) return all.reverse();
    from = `&since=${all.at(-1).offset}&epoch=${found.epoch}`;
  }
}

export const values = async (node, room) => (await items(node, room)).map(({ args }) => args[0]);

/** Waits until each room has the replica set of the ring, and its replica is in sync. */
export async function settled(node, rooms) {
  const isSettled = async (room) => {
    const { owner, replica, ring, replica_whole } = await call(node, `rooms/${room}`);
    return replica_whole && owner === ring.owner && replica === ring.replica;
  };
  await until(async () => (await Promise.all(rooms.map(isSettled))).every(Boolean), WAIT_MS, () => "two copies of each room");
}
