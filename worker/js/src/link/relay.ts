// Receives the messages of other workers.
//
// A message can travel through two nodes, so that one that is frozen or gone neither delays nor loses it, and can be
// resent. It has a serial number, by which the receiver drops further copies and keeps the order.

import { clearTimeout, setTimeout } from "../timers.js";
import { idOf, type Packet } from "../wire/packet.js";
import { tickCount } from "./ticks.js";

/** How long later messages wait for one that is missing. */
const GAP_MS = 1000;
const SKIPPED_MAX = 16;
/** A sender that was paused resends its last messages when it returns, so it is remembered for an hour. */
const REMEMBER_TICKS = 14_400;

interface Inbox {
  next: number;
  early: Map<number, Packet>;
  /** The serials that were passed over, from the first of a pair up to the second. They are delivered late. */
  skipped: [number, number][];
  /** The tick since which no node reaches the sender. */
  goneAt?: number | undefined;
  timer?: NodeJS.Timeout | undefined;
}

export class Relay {
  readonly #deliver: (sender: string, message: Packet) => void;
  readonly #inboxes = new Map<string, Inbox>();

  constructor(deliver: (sender: string, message: Packet) => void) {
    this.#deliver = deliver;
  }

  /** Forgets the senders that have long been gone. */
  retain(workers: string[]): void {
    for (const [worker, inbox] of this.#inboxes) {
      if (workers.includes(worker)) inbox.goneAt = undefined;
      else if (tickCount() - (inbox.goneAt ??= tickCount()) > REMEMBER_TICKS) this.#inboxes.delete(worker);
    }
  }

  receive(sender: string, message: Packet): void {
    const serial = idOf(message.text);
    if (serial === undefined) return this.#deliver(sender, message);
    const inbox: Inbox = this.#inboxes.get(sender) ?? { next: serial, early: new Map(), skipped: [[0, serial]] };
    this.#inboxes.set(sender, inbox);
    const gap = inbox.skipped.find(([from, to]) => from <= serial && serial < to);
    if (gap) {
      gap[0] = serial + 1;
      this.#deliver(sender, message);
    }
    if (serial < inbox.next) return;
    inbox.early.set(serial, message);
    this.#drain(sender, inbox);
  }

  #drain(sender: string, inbox: Inbox): void {
    for (let message; (message = inbox.early.get(inbox.next));) {
      clearTimeout(inbox.timer);
      inbox.timer = undefined;
      inbox.early.delete(inbox.next++);
      this.#deliver(sender, message);
    }
    if (inbox.early.size === 0) return;
    inbox.timer ??= setTimeout(() => {
      const next = [...inbox.early.keys()].reduce((lowest, serial) => Math.min(lowest, serial));
      inbox.skipped = [...inbox.skipped.slice(1 - SKIPPED_MAX), [inbox.next, next]];
      inbox.next = next;
      this.#drain(sender, inbox);
    }, GAP_MS).unref();
  }
}
