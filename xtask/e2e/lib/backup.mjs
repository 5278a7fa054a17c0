// Runs `starling history`, and reads and writes history through the HTTP API.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { randomUUID } from "node:crypto";
import { promisify } from "node:util";
import { starling } from "./cluster.mjs";
import { until } from "./wait.mjs";

export const WAIT_MS = 60_000;

/** Resolves to the command's summary, and has its process as `child`. Rejects with `code` and `stderr`. */
export function history(...args) {
  const running = promisify(execFile)(starling(), ["history", ...args, "--json"]);
  return Object.assign(running.then(({ stdout }) => JSON.parse(stdout)), { child: running.child });
}

export const backup = (node, file) => history("backup", file, "--admin", node.admin);
export const restore = (node, file) => history("restore", file, "--admin", node.admin);

/** Calls the API, and repeats the call while the node requests that. */
export async function attempt(node, path, body, method) {
  let reply;
  const isFinal = async () => {
    reply = await (await node.ask(`/api/${path}`, body && JSON.stringify(body), undefined, method)).json();
    return !["overloaded", "timeout"].includes(reply.code);
  };
  await until(isFinal, WAIT_MS, () => `a reply to ${path}`);
  return reply;
}

export async function call(...args) {
  const reply = await attempt(...args);
  assert.equal(reply.code, undefined, reply.message);
  return reply;
}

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
    const page = await call(node, `rooms/${room}/history?limit=1000&reverse=true${from}`);
    all.push(...page.items);
    if (page.complete) return all.reverse();
    from = `&since=${all.at(-1).offset}&epoch=${page.epoch}`;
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
