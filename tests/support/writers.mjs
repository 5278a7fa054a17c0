// Publishers that record what was acknowledged, and compare it with the history afterwards.

import { call } from "./api.mjs";

/** Calls the HTTP API, and repeats the call for as long as the node requests that. */
export const callUntilServed = (node, path, body) => call(node, path, body, { retry: ["overloaded", "timeout", "storage_full"] });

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
