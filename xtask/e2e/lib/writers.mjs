// Publishers that record what was acknowledged, and compare it with the history afterwards.

import assert from "node:assert/strict";
import { until } from "./wait.mjs";

export const WAIT_MS = 60_000;

/** Calls the HTTP API once. */
export const call = async (node, path, body) => (await node.ask(`/api/${path}`, body && JSON.stringify(body))).json();

/** Calls the HTTP API, and repeats the call for as long as the node requests that. */
export async function callUntilServed(node, path, body) {
  let reply;
  const attempt = async () => {
    reply = await call(node, path, body);
    return !["overloaded", "timeout", "storage_full"].includes(reply.code);
  };
  await until(attempt, WAIT_MS, () => `a reply to ${path}, not ${JSON.stringify(reply)}`);
  assert.equal(reply.code, undefined, reply.message);
  return reply;
}

/** Publishes 0, 1, 2 and so on to one room. */
export class Writer {
  /** The position of each acknowledged number. */
  acks = [];

  constructor(node, namespace, room) {
    Object.assign(this, { node, namespace, room });
  }

  async publish() {
    const [{ node, namespace, room }, n] = [this, this.acks.length];
    this.acks.push(await callUntilServed(node, "publish", { namespace, room, event: "n", args: [n], id: `${n}` }));
  }

  /** The room's epoch, and the numbers in its history. */
  async read() {
    const { epoch, items } = await callUntilServed(this.node, `rooms/${this.room}/history?namespace=${this.namespace}&limit=1000`);
    return { epoch, numbers: items.map(({ args }) => args[0]) };
  }
}
