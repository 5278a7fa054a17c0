// Carries messages between workers through the nodes.
//
// A message travels through two nodes, so that one that is frozen or gone neither delays nor loses it. It has a serial
// number, by which the receiver drops the second copy and keeps the order. A worker with revision 1 of the protocol
// does not do that, and gets one copy.

import { clearTimeout, performance, setTimeout } from "../timers.js";
import { frames } from "../wire/outbound.js";
import { idOf, type Packet, withId } from "../wire/packet.js";
import type { Cluster } from "./cluster.js";
import type { Link } from "./link.js";

/** How long later messages wait for one that is missing. */
const GAP_MS = 1000;
const SKIPPED_MAX = 16;
/** Longer than a silent node keeps its link, after which no copy can arrive. */
const REMEMBER_MS = 60_000;

interface Inbox {
  next: number;
  early: Map<number, Packet>;
  /** The serials that were passed over, from the first of a pair up to the second. They are delivered late. */
  skipped: [number, number][];
  usedAt: number;
  timer?: NodeJS.Timeout | undefined;
}

export class Relay {
  readonly #id: string;
  readonly #cluster: Cluster;
  readonly #deliver: (sender: string, message: Packet) => void;
  readonly #routes = new Map<string, { links: Link[]; serial: number }>();
  readonly #inboxes = new Map<string, Inbox>();
  /** Above every serial that was used, so a peer that returns never sees one again. */
  #sent = 0;

  constructor(id: string, cluster: Cluster, deliver: (sender: string, message: Packet) => void) {
    this.#id = id;
    this.#cluster = cluster;
    this.#deliver = deliver;
  }

  get peers(): string[] {
    return [...this.#routes.keys()];
  }

  /** Whether a node that responds reaches the peer. */
  reaches(worker: string): boolean {
    return this.#routes.get(worker)?.links.some((link) => link.responsive) ?? false;
  }

  /** Updates the routes. A link carries a peer's messages for as long as it can. */
  refresh(): void {
    const workers = this.#cluster.workers;
    workers.delete(this.#id);
    for (const worker of this.#routes.keys()) if (!workers.has(worker)) this.#routes.delete(worker);
    for (const worker of workers) {
      const { links = [], serial = this.#sent } = this.#routes.get(worker) ?? {};
      const usable = this.#cluster.preferred.filter((link) => this.#cluster.reaches(link, worker));
      const ranked = new Set([...links.filter((link) => usable.includes(link)), ...usable]);
      this.#routes.set(worker, { links: [...ranked].slice(0, this.#cluster.isRevised(worker) ? 2 : 1), serial });
    }
    for (const [worker, { usedAt }] of this.#inboxes) {
      if (!workers.has(worker) && usedAt + REMEMBER_MS < performance.now()) this.#inboxes.delete(worker);
    }
  }

  send(worker: string, message: Packet): void {
    const route = this.#routes.get(worker);
    if (!route) return;
    const frame = frames.relay(worker, withId(message, route.serial + 1));
    route.serial++;
    this.#sent++;
    for (const link of route.links) link.send(frame);
  }

  /** Sends a message that may arrive twice. A request can arrive before any node has listed its sender. */
  reply(worker: string, message: Packet): void {
    if (this.#routes.has(worker)) this.send(worker, message);
    else this.#cluster.sendToAll(frames.relay(worker, message));
  }

  receive(sender: string, message: Packet): void {
    const serial = idOf(message.text);
    if (serial === undefined) return this.#deliver(sender, message);
    const inbox: Inbox = this.#inboxes.get(sender) ?? {
      next: serial,
      early: new Map(),
      skipped: [[0, serial]],
      usedAt: 0,
    };
    this.#inboxes.set(sender, inbox);
    inbox.usedAt = performance.now();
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
